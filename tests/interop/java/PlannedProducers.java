import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.concurrent.CopyOnWriteArrayList;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * Runs the short-lived producers of tests/chaos. Each input line is the plan of one producer, which gets its own thread.
 * Each output line is an outcome. tests/chaos/plans.py defines both.
 */
public class PlannedProducers {
    private static final ObjectMapper JSON = new ObjectMapper();

    private final JsonNode plan;
    private final List<List<Object>> reports = new CopyOnWriteArrayList<>();
    private final List<Boolean> committed = new ArrayList<>();

    private PlannedProducers(JsonNode plan) {
        this.plan = plan;
    }

    public static void main(String[] arguments) throws IOException {
        var input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line; (line = input.readLine()) != null; ) {
            var thread = new Thread(new PlannedProducers(JSON.readTree(line))::run);
            thread.setDaemon(true);
            thread.start();
        }
    }

    private void run() {
        var settings = JSON.convertValue(plan.get("settings"), Properties.class);
        boolean isTransactional = settings.containsKey("transactional.id");
        var fatal = new ArrayList<String>();
        try (var producer = new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer())) {
            if (isTransactional) {
                producer.initTransactions();
            }
            for (JsonNode burst : plan.get("bursts")) {
                if (isTransactional) {
                    committed.add(transact(producer, burst));
                } else {
                    send(producer, burst);
                }
            }
        } catch (Exception error) {
            for (Throwable cause = error; cause != null; cause = cause.getCause()) {
                fatal.add(cause.toString());
            }
        }
        JsonNode outcome = JSON.valueToTree(Map.of(
            "name", plan.get("name"), "reports", reports, "committed", committed, "fatal", String.join(" ", fatal)));
        System.out.println(outcome);
    }

    /** Sends the burst as one transaction, and returns whether it was committed. */
    private boolean transact(KafkaProducer<byte[], byte[]> producer, JsonNode burst) throws Exception {
        producer.beginTransaction();
        try {
            send(producer, burst);
            if (burst.get("commits").asBoolean()) {
                producer.commitTransaction();
                return true;
            }
        } catch (KafkaException error) {
            // If the error is fatal, the abort throws too.
            System.err.println(plan.get("name").asText() + " must abort: " + error + ", caused by " + error.getCause());
        }
        producer.abortTransaction();
        return false;
    }

    private void send(KafkaProducer<byte[], byte[]> producer, JsonNode burst) throws Exception {
        for (JsonNode planned : burst.get("records")) {
            int number = planned.get("number").asInt();
            byte[] label = planned.get("label").asText().getBytes(StandardCharsets.UTF_8);
            var record = new ProducerRecord<>(
                plan.get("topic").asText(), planned.get("partition").asInt(), label, planned.get("body").binaryValue());
            record.headers().add("label", label);
            producer.send(record, (metadata, error) ->
                reports.add(List.of(number, metadata.offset(), error == null ? "" : error.getClass().getSimpleName())));
            Thread.sleep(planned.get("pause_ms").asLong());
        }
    }
}
