import java.util.Map;
import java.util.Properties;
import java.util.concurrent.atomic.AtomicLong;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.kstream.Consumed;

/**
 * Copies the topic "backlog" to "copy" with exactly_once_v2 and otherwise default settings, and fails if it has to process a record twice.
 * The arguments are the bootstrap address, the number of records and a folder for the state.
 */
public class CopyBacklog {
    private static final String APP = "copy-backlog";

    public static void main(String[] args) throws Exception {
        long total = Long.parseLong(args[1]);
        var lastKey = new AtomicLong(-1);
        var repeated = new AtomicLong();
        var builder = new StreamsBuilder();
        builder.stream("backlog", Consumed.with(Serdes.Long(), Serdes.ByteArray()))
            .peek((key, value) -> {
                if (key <= lastKey.getAndSet(key)) repeated.incrementAndGet();
            })
            .to("copy");
        var config = new Properties();
        config.putAll(Map.of("application.id", APP, "bootstrap.servers", args[0], "state.dir", args[2], "processing.guarantee", "exactly_once_v2"));
        try (var admin = Admin.create(Map.of("bootstrap.servers", args[0])); var streams = new KafkaStreams(builder.build(), config)) {
            streams.start();
            while (committed(admin) < total) {
                if (repeated.get() > 0) throw new AssertionError("The application was fenced, and processes records again.");
                if (!streams.state().isRunningOrRebalancing()) throw new AssertionError("The application is in state " + streams.state());
                Thread.sleep(500);
            }
        }
    }

    private static long committed(Admin admin) throws Exception {
        var offsets = admin.listConsumerGroupOffsets(APP).partitionsToOffsetAndMetadata().get();
        return offsets.values().stream().mapToLong(one -> one == null ? 0 : one.offset()).sum();
    }
}
