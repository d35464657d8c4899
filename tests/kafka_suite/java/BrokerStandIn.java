import static java.util.concurrent.CompletableFuture.completedFuture;

import com.fasterxml.jackson.databind.JsonNode;
import java.io.IOException;
import java.util.HashMap;
import java.util.Locale;
import java.util.Map;
import java.util.Optional;
import java.util.Properties;
import kafka.cluster.Partition;
import kafka.log.LogManager;
import kafka.network.ConnectionQuotas;
import kafka.network.SocketServer;
import kafka.server.KafkaApis;
import kafka.server.KafkaConfig;
import kafka.server.ReplicaManager;
import kafka.server.SharedServer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.network.ListenerName;
import org.apache.kafka.common.requests.ListOffsetsRequest;
import org.apache.kafka.coordinator.group.GroupConfig;
import org.apache.kafka.coordinator.group.GroupConfigManager;
import org.apache.kafka.coordinator.group.GroupCoordinator;
import org.apache.kafka.image.loader.MetadataLoader;
import org.apache.kafka.metadata.BrokerState;
import org.apache.kafka.metadata.KRaftMetadataCache;
import org.apache.kafka.server.BrokerLifecycleManager;
import org.apache.kafka.storage.internals.log.LogConfig;
import org.apache.kafka.storage.internals.log.ProducerStateManagerConfig;
import org.apache.kafka.storage.internals.log.UnifiedLog;
import scala.Option;
import scala.collection.immutable.Nil$;

/** Stands in for a BrokerServer and its parts, whose methods have distinct names. */
final class BrokerStandIn implements Answers {
    final KafkaConfig config;
    /** The port of each listener, or null before the first start. */
    volatile JsonNode ports;

    private final Cluster cluster;
    private final SharedServer shared;

    BrokerStandIn(Cluster cluster, SharedServer shared) {
        this.cluster = cluster;
        this.shared = shared;
        Map<String, Object> settings = new HashMap<>(shared.brokerConfig().originals());
        // Tests then leave out the API versions that Kafka has not released.
        settings.put("unstable.api.versions.enable", "false");
        config = new KafkaConfig(settings, false);
    }

    int id() {
        return config.nodeId();
    }

    /** Returns a connection to this broker, or to another one while this one is stopped. */
    Wire wire() {
        return isRunning() ? new Wire(ports.get("ADAPTER").asInt()) : cluster.wire();
    }

    @Override
    public Object to(String method, Object[] args) throws Exception {
        return switch (method) {
            case "startup" -> {
                cluster.startBroker(this);
                yield null;
            }
            case "shutdown" -> {
                cluster.stopBroker(this);
                yield null;
            }
            case "awaitShutdown" -> null;
            case "isShutdown" -> !isRunning();
            case "brokerState" -> state();
            case "lifecycleManager" -> Stubs.of(
                    BrokerLifecycleManager.class, "initialUnfenceFuture", () -> completedFuture(null));
            case "config" -> config;
            case "brokerId" -> id();
            case "clusterId" -> wire().metadata().clusterId();
            case "socketServer" -> Stubs.of(SocketServer.class, this);
            case "boundPort" -> ports.get(((ListenerName) args[0]).value().toUpperCase(Locale.ROOT))
                    .asInt();
            case "authorizerPlugin" -> AuthorizerStandIn.plugin(config, this::wire);
            case "quotaManagers" -> QuotaStandIn.managers(this::wire);
            case "connectionQuotas" -> Stubs.of(ConnectionQuotas.class, new QuotaStandIn(this::wire));
            case "metadataCache" -> Stubs.of(KRaftMetadataCache.class, new MetadataCacheStandIn(this::wire));
            case "sharedServer" -> Stubs.of(SharedServer.class, this);
            case "metaPropsEnsemble" -> shared.metaPropsEnsemble();
            case "loader" -> Stubs.of(MetadataLoader.class, "lastAppliedOffset", () -> 0L);
            case "dataPlaneRequestProcessor" -> Stubs.of(KafkaApis.class, this);
            case "isConsumerGroupProtocolEnabled" -> true;
            case "groupCoordinator" -> Stubs.of(GroupCoordinator.class, this);
            case "groupConfigManager" -> Stubs.of(GroupConfigManager.class, this);
            case "groupConfig" -> groupConfig((String) args[0]);
            case "groupMetadataTopicConfigs" -> new Properties();
            case "replicaManager" -> Stubs.of(ReplicaManager.class, this);
            case "logManager" -> Stubs.of(LogManager.class, this);
            case "producerStateManagerConfig" -> Stubs.of(ProducerStateManagerConfig.class, this);
            case "producerIdExpirationMs" -> Integer.valueOf(setting("producer.id.expiration.ms"));
            case "liveLogDirs" -> Nil$.MODULE$;
            case "getLog", "localLog" -> log((TopicPartition) args[0]);
            case "onlinePartition" -> log((TopicPartition) args[0])
                    .map(log -> partition((TopicPartition) args[0], log));
            default -> UNKNOWN;
        };
    }

    private boolean isRunning() {
        return cluster.isRunning(this);
    }

    private BrokerState state() {
        if (isRunning()) {
            return BrokerState.RUNNING;
        }
        return ports == null ? BrokerState.NOT_RUNNING : BrokerState.SHUTTING_DOWN;
    }

    private String setting(String name) throws IOException {
        return wire().settings(ConfigResource.Type.BROKER, String.valueOf(id())).getProperty(name);
    }

    private Optional<GroupConfig> groupConfig(String group) throws IOException {
        Properties own = wire().ownSettings(ConfigResource.Type.GROUP, group);
        return own.isEmpty() ? Optional.empty() : Optional.of(new GroupConfig(own));
    }

    /** A broker has a partition's log if the metadata lists it as a replica. */
    private Option<UnifiedLog> log(TopicPartition partition) throws IOException {
        if (!isRunning()
                || wire().partition(partition)
                        .filter(found -> found.replicaNodes().contains(id()))
                        .isEmpty()) {
            return Option.empty();
        }
        return Option.apply(Stubs.of(UnifiedLog.class, (method, args) -> switch (method) {
            case "logStartOffset" -> wire().offset(partition, ListOffsetsRequest.EARLIEST_TIMESTAMP);
            case "logEndOffset", "highWatermark" -> wire().offset(partition, ListOffsetsRequest.LATEST_TIMESTAMP);
            case "config" -> new LogConfig(wire().settings(ConfigResource.Type.TOPIC, partition.topic()));
            default -> UNKNOWN;
        }));
    }

    private Partition partition(TopicPartition partition, UnifiedLog log) {
        return Stubs.of(Partition.class, (method, args) -> switch (method) {
            case "leaderLogIfLocal" -> Option.apply(leads(partition) ? log : null);
            case "leaderIdIfLocal" -> Option.apply(leads(partition) ? id() : null);
            case "getLeaderEpoch" -> wire().partition(partition).orElseThrow().leaderEpoch();
            default -> UNKNOWN;
        });
    }

    private boolean leads(TopicPartition partition) throws IOException {
        return wire().partition(partition).orElseThrow().leaderId() == id();
    }
}
