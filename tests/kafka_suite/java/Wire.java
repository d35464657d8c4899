import java.io.DataInputStream;
import java.io.IOException;
import java.net.Socket;
import java.nio.ByteBuffer;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Properties;
import java.util.Set;
import java.util.function.Predicate;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.message.DescribeConfigsRequestData;
import org.apache.kafka.common.message.DescribeConfigsResponseData;
import org.apache.kafka.common.message.ListOffsetsRequestData;
import org.apache.kafka.common.message.ListOffsetsResponseData;
import org.apache.kafka.common.message.MetadataRequestData;
import org.apache.kafka.common.message.MetadataResponseData;
import org.apache.kafka.common.message.MetadataResponseData.MetadataResponsePartition;
import org.apache.kafka.common.message.MetadataResponseData.MetadataResponseTopic;
import org.apache.kafka.common.protocol.ApiKeys;
import org.apache.kafka.common.protocol.ApiMessage;
import org.apache.kafka.common.requests.AbstractResponse;
import org.apache.kafka.common.requests.DescribeConfigsResponse.ConfigSource;
import org.apache.kafka.common.requests.ListOffsetsRequest;
import org.apache.kafka.common.requests.RequestHeader;
import org.apache.kafka.common.requests.RequestUtils;
import org.apache.kafka.common.utils.Utils;

/** Asks a broker over the Kafka protocol, as a super user, for what a test would read from the broker's memory. */
record Wire(int port) {
    private static final int TIMEOUT_MS = 30_000;
    private static final Set<ConfigSource> OWN_SOURCES = Set.of(ConfigSource.TOPIC_CONFIG, ConfigSource.GROUP_CONFIG);

    @SuppressWarnings("unchecked")
    <T extends ApiMessage> T ask(ApiMessage request) throws IOException {
        ApiKeys api = ApiKeys.forId(request.apiKey());
        RequestHeader header = new RequestHeader(api, api.latestVersion(false), "adapter", 1);
        byte[] bytes = Utils.toArray(
                RequestUtils.serialize(header.data(), header.headerVersion(), request, header.apiVersion()));
        ByteBuffer frame = ByteBuffer.allocate(Integer.BYTES + bytes.length)
                .putInt(bytes.length)
                .put(bytes);
        try (Socket socket = new Socket("127.0.0.1", port)) {
            socket.setSoTimeout(TIMEOUT_MS);
            socket.getOutputStream().write(frame.array());
            DataInputStream in = new DataInputStream(socket.getInputStream());
            ByteBuffer response = ByteBuffer.wrap(in.readNBytes(in.readInt()));
            return (T) AbstractResponse.parseResponse(response, header).data();
        }
    }

    MetadataResponseData metadata() throws IOException {
        return ask(new MetadataRequestData().setTopics(null));
    }

    Optional<MetadataResponseTopic> topic(String name) throws IOException {
        return Optional.ofNullable(metadata().topics().find(name));
    }

    Optional<MetadataResponsePartition> partition(TopicPartition wanted) throws IOException {
        return topic(wanted.topic()).stream()
                .flatMap(topic -> topic.partitions().stream())
                .filter(partition -> partition.partitionIndex() == wanted.partition())
                .findAny();
    }

    Map<String, Uuid> topicIds() throws IOException {
        Map<String, Uuid> ids = new HashMap<>();
        metadata().topics().forEach(topic -> ids.put(topic.name(), topic.topicId()));
        return ids;
    }

    long offset(TopicPartition partition, long timestamp) throws IOException {
        var wanted = new ListOffsetsRequestData.ListOffsetsPartition()
                .setPartitionIndex(partition.partition())
                .setTimestamp(timestamp);
        var topic = new ListOffsetsRequestData.ListOffsetsTopic()
                .setName(partition.topic())
                .setPartitions(List.of(wanted));
        var request = new ListOffsetsRequestData()
                .setReplicaId(ListOffsetsRequest.CONSUMER_REPLICA_ID)
                .setTopics(List.of(topic));
        ListOffsetsResponseData response = ask(request);
        return response.topics().get(0).partitions().get(0).offset();
    }

    Properties settings(ConfigResource.Type type, String name) throws IOException {
        return settings(type, name, source -> true);
    }

    /** Returns the settings that were set for this topic or group, without defaults. */
    Properties ownSettings(ConfigResource.Type type, String name) throws IOException {
        return settings(type, name, OWN_SOURCES::contains);
    }

    private Properties settings(ConfigResource.Type type, String name, Predicate<ConfigSource> isWanted)
            throws IOException {
        var resource = new DescribeConfigsRequestData.DescribeConfigsResource()
                .setResourceType(type.id())
                .setResourceName(name)
                .setConfigurationKeys(null);
        DescribeConfigsResponseData response = ask(new DescribeConfigsRequestData().setResources(List.of(resource)));
        Properties settings = new Properties();
        for (var entry : response.results().get(0).configs()) {
            if (entry.value() != null && isWanted.test(ConfigSource.forId(entry.configSource()))) {
                settings.put(entry.name(), entry.value());
            }
        }
        return settings;
    }
}
