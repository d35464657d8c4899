import java.util.*;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.common.TopicPartition;

/**
 * For each line of input, reads the end offsets of all partitions and the committed offsets of the groups. Prints the
 * number of partitions, the sum of their end offsets, and that of each group's offsets. Arguments: BOOTSTRAP GROUP...
 */
class LagExporter {
    public static void main(String[] arguments) throws Exception {
        var groups = List.of(arguments).subList(1, arguments.length);
        try (var admin = Admin.create(Map.<String, Object>of("bootstrap.servers", arguments[0]))) {
            for (var input = new Scanner(System.in); input.hasNextLine(); input.nextLine()) {
                System.out.println(scrape(admin, groups));
            }
        }
    }

    private static List<Long> scrape(Admin admin, List<String> groups) throws Exception {
        var latest = new HashMap<TopicPartition, OffsetSpec>();
        for (var topic : admin.describeTopics(admin.listTopics().names().get()).allTopicNames().get().values()) {
            topic.partitions().forEach(each -> latest.put(new TopicPartition(topic.name(), each.partition()), OffsetSpec.latest()));
        }
        var ends = admin.listOffsets(latest).all().get().values();
        long records = ends.stream().mapToLong(end -> end.offset()).sum();
        var figures = new ArrayList<>(List.of((long) ends.size(), records));
        for (var group : groups) {
            var committed = admin.listConsumerGroupOffsets(group).partitionsToOffsetAndMetadata().get().values();
            figures.add(committed.stream().filter(Objects::nonNull).mapToLong(each -> each.offset()).sum());
        }
        return figures;
    }
}
