import static org.apache.kafka.common.quota.ClientQuotaEntity.IP;
import static org.apache.kafka.common.quota.ClientQuotaEntity.USER;
import static org.apache.kafka.common.quota.ClientQuotaFilterComponent.ofDefaultEntity;
import static org.apache.kafka.common.quota.ClientQuotaFilterComponent.ofEntity;

import java.io.IOException;
import java.net.InetAddress;
import java.util.List;
import java.util.Optional;
import java.util.function.Supplier;
import kafka.server.ClientRequestQuotaManager;
import kafka.server.QuotaFactory.QuotaManagers;
import kafka.server.ReplicationQuotaManager;
import org.apache.kafka.common.message.DescribeClientQuotasResponseData;
import org.apache.kafka.common.metrics.Quota;
import org.apache.kafka.common.quota.ClientQuotaFilter;
import org.apache.kafka.common.quota.ClientQuotaFilterComponent;
import org.apache.kafka.common.requests.DescribeClientQuotasRequest;
import org.apache.kafka.server.quota.ClientQuotaManager;
import org.apache.kafka.server.quota.ControllerMutationQuotaManager;

/** Stands in for the managers of mutation and connection quotas, which tests poll until a quota has arrived. */
record QuotaStandIn(Supplier<Wire> broker) implements Answers {
    private static final String CONNECTION_RATE = "connection_creation_rate";

    static QuotaManagers managers(Supplier<Wire> broker) {
        Answers none = (method, args) -> UNKNOWN;
        var bytes = Stubs.of(ClientQuotaManager.class, none);
        var requests = Stubs.of(ClientRequestQuotaManager.class, none);
        var mutations = Stubs.of(ControllerMutationQuotaManager.class, new QuotaStandIn(broker));
        var replication = Stubs.of(ReplicationQuotaManager.class, none);
        return new QuotaManagers(
                bytes, bytes, requests, mutations, replication, replication, replication, Optional.empty());
    }

    @Override
    public Object to(String method, Object[] args) throws IOException {
        if (method.equals("quota") && args[0] instanceof String user) {
            return Quota.upperBound(
                    find(ofEntity(USER, user), "controller_mutation_rate").orElse((double) Long.MAX_VALUE));
        }
        if (method.equals("connectionRateForIp")) {
            Optional<Double> own = find(ofEntity(IP, ((InetAddress) args[0]).getHostAddress()), CONNECTION_RATE);
            Optional<Double> rate = own.isPresent() ? own : find(ofDefaultEntity(IP), CONNECTION_RATE);
            return rate.map(Double::intValue).orElse(Integer.MAX_VALUE);
        }
        return UNKNOWN;
    }

    private Optional<Double> find(ClientQuotaFilterComponent entity, String key) throws IOException {
        var request = new DescribeClientQuotasRequest.Builder(ClientQuotaFilter.containsOnly(List.of(entity))).build();
        DescribeClientQuotasResponseData response = broker.get().ask(request.data());
        return response.entries().stream()
                .flatMap(entry -> entry.values().stream())
                .filter(quota -> quota.key().equals(key))
                .map(DescribeClientQuotasResponseData.ValueData::value)
                .findAny();
    }
}
