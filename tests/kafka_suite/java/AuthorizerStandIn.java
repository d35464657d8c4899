import static java.util.concurrent.CompletableFuture.completedFuture;

import java.io.IOException;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.function.Supplier;
import kafka.server.KafkaConfig;
import org.apache.kafka.common.acl.AclBinding;
import org.apache.kafka.common.acl.AclBindingFilter;
import org.apache.kafka.common.internals.Plugin;
import org.apache.kafka.common.message.CreateAclsRequestData;
import org.apache.kafka.common.message.CreateAclsResponseData;
import org.apache.kafka.common.message.DeleteAclsRequestData;
import org.apache.kafka.common.message.DeleteAclsResponseData;
import org.apache.kafka.common.message.DescribeAclsResponseData;
import org.apache.kafka.common.protocol.Errors;
import org.apache.kafka.common.requests.CreateAclsRequest;
import org.apache.kafka.common.requests.DeleteAclsRequest;
import org.apache.kafka.common.requests.DeleteAclsResponse;
import org.apache.kafka.common.requests.DescribeAclsRequest;
import org.apache.kafka.common.requests.DescribeAclsResponse;
import org.apache.kafka.server.authorizer.AclCreateResult;
import org.apache.kafka.server.authorizer.AclDeleteResult;
import org.apache.kafka.server.authorizer.Authorizer;
import scala.Option;

/** Stands in for a server's authorizer, with the requests that describe, create and delete ACLs. */
record AuthorizerStandIn(Supplier<Wire> broker) implements Answers {
    private static final String SETTING = "authorizer.class.name";

    static Option<Plugin<Authorizer>> plugin(KafkaConfig config, Supplier<Wire> broker) {
        if (config.getString(SETTING).isEmpty()) {
            return Option.empty();
        }
        return Option.apply(
                Plugin.wrapInstance(Stubs.of(Authorizer.class, new AuthorizerStandIn(broker)), null, SETTING));
    }

    @Override
    @SuppressWarnings("unchecked")
    public Object to(String method, Object[] args) throws IOException {
        return switch (method) {
            case "acls" -> describe((AclBindingFilter) args[0]);
            case "createAcls" -> create((List<AclBinding>) args[1]);
            case "deleteAcls" -> delete((List<AclBindingFilter>) args[1]);
            default -> UNKNOWN;
        };
    }

    private List<AclBinding> describe(AclBindingFilter filter) throws IOException {
        DescribeAclsResponseData response =
                broker.get().ask(new DescribeAclsRequest.Builder(filter).build().data());
        Errors.forCode(response.errorCode()).maybeThrow();
        return DescribeAclsResponse.aclBindings(response.resources());
    }

    private List<CompletableFuture<AclCreateResult>> create(List<AclBinding> acls) throws IOException {
        var creations = acls.stream().map(CreateAclsRequest::aclCreation).toList();
        CreateAclsResponseData response = broker.get().ask(new CreateAclsRequestData().setCreations(creations));
        return response.results().stream()
                .map(result -> completedFuture(created(result)))
                .toList();
    }

    private List<CompletableFuture<AclDeleteResult>> delete(List<AclBindingFilter> filters) throws IOException {
        var encoded = filters.stream().map(DeleteAclsRequest::deleteAclsFilter).toList();
        DeleteAclsResponseData response = broker.get().ask(new DeleteAclsRequestData().setFilters(encoded));
        return response.filterResults().stream()
                .map(result -> completedFuture(deleted(result)))
                .toList();
    }

    private static AclCreateResult created(CreateAclsResponseData.AclCreationResult result) {
        Errors error = Errors.forCode(result.errorCode());
        return error == Errors.NONE
                ? AclCreateResult.SUCCESS
                : new AclCreateResult(error.exception(result.errorMessage()));
    }

    private static AclDeleteResult deleted(DeleteAclsResponseData.DeleteAclsFilterResult result) {
        Errors.forCode(result.errorCode()).maybeThrow();
        return new AclDeleteResult(result.matchingAcls().stream()
                .map(DeleteAclsResponse::aclBinding)
                .map(AclDeleteResult.AclBindingDeleteResult::new)
                .toList());
    }
}
