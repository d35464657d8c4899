import java.time.Duration;
import java.util.HashMap;
import java.util.regex.Pattern;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.serialization.StringDeserializer;

/** Prints the records of all matching topics until it is killed. Arguments: PATTERN PROPERTY=VALUE... */
class WildcardConsumer {
    public static void main(String[] arguments) {
        var settings = new HashMap<String, Object>();
        for (int index = 1; index < arguments.length; index++) {
            var property = arguments[index].split("=", 2);
            settings.put(property[0], property[1]);
        }
        var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(Pattern.compile(arguments[0]));
        while (true) {
            for (var record : consumer.poll(Duration.ofSeconds(1))) {
                System.out.println(record.topic() + " " + record.partition() + " " + record.offset() + " " + record.value());
            }
        }
    }
}
