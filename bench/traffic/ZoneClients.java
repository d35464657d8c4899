import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.PrintWriter;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.time.Instant;
import java.time.temporal.ChronoUnit;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Random;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/** One zone's Java clients. Arguments, input and output are those of zone_clients.py. */
public class ZoneClients {
    private static final long BACKLOG_US_MAX = 1_000_000;
    private static final PrintWriter OUT = new PrintWriter(System.out);

    public static void main(String[] arguments) throws Exception {
        Map<String, Object> settings = new HashMap<>(Map.of("bootstrap.servers", arguments[0], "client.rack", arguments[1]));
        Map<String, Object> producerSettings = new HashMap<>();
        for (String pair : List.of(arguments).subList(7, arguments.length)) {
            String[] parts = pair.split("=", 2);
            producerSettings.put(parts[0], parts[1]);
        }
        if (producerSettings.remove("ssl.ca.location") instanceof String authority) {
            settings.putAll(Map.of("security.protocol", "SSL", "ssl.truststore.type", "PEM", "ssl.truststore.location", authority));
        }
        settings.forEach(producerSettings::putIfAbsent);
        String topic = arguments[2];
        for (String group : arguments[3].split(",")) {
            new Thread(() -> consume(settings, topic, group)).start();
        }
        var producer = new KafkaProducer<>(producerSettings, new ByteArraySerializer(), new ByteArraySerializer());
        produce(producer, topic, Integer.parseInt(arguments[4]), Double.parseDouble(arguments[5]), Integer.parseInt(arguments[6]));
    }

    private static void consume(Map<String, Object> shared, String topic, String group) {
        Map<String, Object> settings = new HashMap<>(shared);
        settings.putAll(Map.of("group.id", group, "auto.offset.reset", "earliest"));
        var consumer = new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer());
        consumer.subscribe(List.of(topic));
        while (true) {
            for (var record : consumer.poll(Duration.ofMillis(200))) {
                ByteBuffer value = ByteBuffer.wrap(record.value());
                OUT.println("received " + value.getInt() + " " + value.getLong() + " " + value.getLong() + " " + nowUs()
                    + " " + group + " " + record.partition() + " " + record.offset());
            }
            OUT.flush();
        }
    }

    private static void produce(KafkaProducer<byte[], byte[]> producer, String topic, int number, double recordsPerS, int recordBytes)
            throws IOException, InterruptedException {
        byte[] value = new byte[recordBytes];
        new Random(number).nextBytes(value);
        var input = new BufferedReader(new InputStreamReader(System.in));
        input.readLine();
        double dueUs = nowUs();
        for (long sequence = 0; ; sequence++) {
            if (input.ready()) {
                String line = input.readLine();
                if (line.isEmpty()) {
                    break;
                }
                recordsPerS = Double.parseDouble(line);
            }
            dueUs = Math.max(dueUs + 1e6 / recordsPerS, nowUs() - BACKLOG_US_MAX);
            while (dueUs > nowUs()) {
                Thread.sleep(10);
            }
            long sentUs = nowUs();
            ByteBuffer.wrap(value).putInt(number).putLong(sequence).putLong(sentUs);
            String sent = number + " " + sequence + " " + sentUs + " ";
            producer.send(
                new ProducerRecord<>(topic, (number + "-" + sequence).getBytes(), value.clone()),
                (metadata, error) -> OUT.println(error == null
                    ? "acknowledged " + sent + nowUs() + " " + metadata.partition() + " " + metadata.offset()
                    : "failed " + sent + nowUs()));
        }
        producer.flush();
        OUT.println("flushed " + number);
        OUT.flush();
    }

    private static long nowUs() {
        return ChronoUnit.MICROS.between(Instant.EPOCH, Instant.now());
    }
}
