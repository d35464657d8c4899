import static java.util.concurrent.CompletableFuture.completedFuture;

import java.io.IOException;
import java.util.HashMap;
import java.util.Map;
import kafka.raft.KafkaRaftManager;
import kafka.server.SharedServer;
import org.apache.kafka.controller.Controller;
import org.apache.kafka.controller.ResultOrError;
import org.apache.kafka.raft.LogOffsetMetadata;
import org.apache.kafka.raft.RaftLog;

/** Stands in for a ControllerServer. Raylog's controller has no Kafka endpoint, so the brokers respond for it. */
record ControllerStandIn(Cluster cluster, SharedServer shared) implements Answers {
    private static final int CLOSED_PORT = 21999;

    @Override
    public Object to(String method, Object[] args) throws IOException {
        return switch (method) {
            case "startup" -> {
                cluster.startController();
                yield null;
            }
            case "shutdown" -> {
                cluster.stopController();
                yield null;
            }
            case "awaitShutdown" -> null;
            case "config" -> shared.controllerConfig();
            case "sharedServer" -> Stubs.of(SharedServer.class, "metaPropsEnsemble", shared::metaPropsEnsemble);
            case "clusterId" -> cluster.wire().metadata().clusterId();
            case "socketServerFirstBoundPortFuture" -> completedFuture(CLOSED_PORT);
            case "authorizerPlugin" -> AuthorizerStandIn.plugin(shared.controllerConfig(), cluster::wire);
            case "quotaManagers" -> QuotaStandIn.managers(cluster::wire);
            case "raftManager" -> Stubs.of(KafkaRaftManager.class, "raftLog", this::metadataLog);
            case "controller" -> Stubs.of(Controller.class, this::quorumController);
            default -> UNKNOWN;
        };
    }

    /** Tests ask for the end of this log in order to wait until all brokers have applied it. */
    private RaftLog metadataLog() {
        return Stubs.of(RaftLog.class, "endOffset", () -> {
            cluster.awaitMetadata();
            return new LogOffsetMetadata(0);
        });
    }

    private Object quorumController(String method, Object[] args) throws IOException {
        return switch (method) {
            case "isActive" -> true;
            case "waitForReadyBrokers" -> completedFuture(null);
            case "findAllTopicIds" -> completedFuture(cluster.wire().topicIds());
            case "findTopicIds" -> {
                Map<String, Object> found = new HashMap<>();
                cluster.wire().topicIds().forEach((topic, id) -> found.put(topic, ResultOrError.of(id)));
                yield completedFuture(found);
            }
            default -> UNKNOWN;
        };
    }
}
