import com.fasterxml.jackson.core.type.TypeReference;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.util.ArrayList;
import java.util.Map;
import java.util.Scanner;
import java.util.concurrent.Future;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.clients.producer.RecordMetadata;
import org.apache.kafka.common.serialization.StringSerializer;

/** The Java version of tests/harness/numbered_producer.py. */
public class NumberedProducer {
    public static void main(String[] arguments) throws Exception {
        String topic = arguments[1];
        int partitions = Integer.parseInt(arguments[2]);
        Map<String, Object> settings = new ObjectMapper().readValue(arguments[4], new TypeReference<>() {});
        settings.putAll(Map.of("bootstrap.servers", arguments[0], "client.id", topic));
        boolean hasTransactions = settings.containsKey("transactional.id");
        var input = new Thread(() -> new Scanner(System.in).hasNext());
        input.setDaemon(true);
        input.start();
        var sent = new ArrayList<Future<RecordMetadata>>();
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            if (hasTransactions) producer.initTransactions();
            for (int number = 0; input.isAlive(); ) {
                if (hasTransactions) producer.beginTransaction();
                for (int end = number + 10; number < end; number++) {
                    for (int partition = 0; partition < partitions; partition++) {
                        sent.add(producer.send(new ProducerRecord<>(topic, partition, null, "" + number)));
                    }
                    input.join(Long.parseLong(arguments[3]));
                }
                if (hasTransactions) producer.commitTransaction();
            }
        }
        for (int index = 0; index < sent.size(); index++) {
            System.out.println(index % partitions + " " + index / partitions + " " + sent.get(index).get().offset());
        }
    }
}
