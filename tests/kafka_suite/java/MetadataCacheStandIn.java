import java.io.IOException;
import java.util.function.Supplier;
import org.apache.kafka.common.Node;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.message.MetadataResponseData.MetadataResponsePartition;
import org.apache.kafka.metadata.LeaderAndIsr;
import org.apache.kafka.metadata.LeaderRecoveryState;

/** Stands in for a broker's metadata cache, with Metadata and DescribeConfigs requests. */
record MetadataCacheStandIn(Supplier<Wire> broker) implements Answers {
    @Override
    public Object to(String method, Object[] args) throws IOException {
        Wire wire = broker.get();
        return switch (method) {
            case "hasAliveBroker" -> wire.metadata().brokers().find((int) args[0]) != null;
            case "getAliveBrokerNodes" -> wire.metadata().brokers().stream()
                    .map(found -> new Node(found.nodeId(), found.host(), found.port()))
                    .toList();
            case "contains" -> args[0] instanceof TopicPartition partition
                    ? wire.partition(partition).isPresent()
                    : wire.topic((String) args[0]).isPresent();
            case "numPartitions" -> wire.topic((String) args[0])
                    .map(topic -> topic.partitions().size());
            case "getTopicId" -> wire.topicIds().getOrDefault(args[0], Uuid.ZERO_UUID);
            case "topicConfig" -> wire.ownSettings(ConfigResource.Type.TOPIC, (String) args[0]);
            case "getLeaderAndIsr" -> wire.partition(new TopicPartition((String) args[0], (int) args[1]))
                    .map(MetadataCacheStandIn::leaderAndIsr);
            default -> UNKNOWN;
        };
    }

    private static LeaderAndIsr leaderAndIsr(MetadataResponsePartition found) {
        return new LeaderAndIsr(
                found.leaderId(), found.leaderEpoch(), found.isrNodes(), LeaderRecoveryState.RECOVERED, 0);
    }
}
