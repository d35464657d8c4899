import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.File;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import org.apache.avro.Schema;
import org.apache.avro.SchemaCompatibility;

/** Parses, prints and compares pairs of schemas with Apache Avro: {@code java AvroVerdicts <pairs.json> <verdicts.json>}. */
public class AvroVerdicts {
    public static void main(String[] args) throws Exception {
        var json = new ObjectMapper();
        var verdicts = new ArrayList<List<Object>>();
        for (var pair : json.readValue(new File(args[0]), String[][].class)) {
            Schema first = parsed(pair[0]), second = parsed(pair[1]);
            verdicts.add(Arrays.asList(Objects.toString(first, null), Objects.toString(second, null), reads(first, second), reads(second, first)));
        }
        json.writeValue(new File(args[1]), verdicts);
    }

    /** Returns null for an invalid schema. */
    private static Schema parsed(String text) {
        try {
            return new Schema.Parser().setValidateDefaults(true).parse(text);
        } catch (RuntimeException | StackOverflowError error) { // a record's default may contain itself
            return null;
        }
    }

    /** Compares the printed texts, which are what a registry stores. Returns null if Avro has no verdict. */
    private static Boolean reads(Schema reader, Schema writer) {
        if (reader == null || writer == null) return null;
        reader = new Schema.Parser().parse(reader.toString());
        writer = new Schema.Parser().parse(writer.toString());
        try {
            var checked = SchemaCompatibility.checkReaderWriterCompatibility(reader, writer).getType();
            return checked == SchemaCompatibility.SchemaCompatibilityType.COMPATIBLE && !losesField(reader, Schema.applyAliases(writer, reader));
        } catch (RuntimeException error) { // a field's aliases match several of the writer's fields
            return null;
        }
    }

    /** The checker trusts a field's alias. A decoder first renames the writer's fields, and drops those that it did not rename. */
    private static boolean losesField(Schema reader, Schema renamedWriter) {
        for (var read : records(reader, new HashMap<>()).values())
            for (var written : records(renamedWriter, new HashMap<>()).values())
                if (read.getName().equals(written.getName()))
                    for (var field : read.getFields())
                        if (written.getField(field.name()) == null && field.aliases().stream().anyMatch(alias -> written.getField(alias) != null))
                            return true;
        return false;
    }

    private static Map<String, Schema> records(Schema schema, Map<String, Schema> found) {
        switch (schema.getType()) {
            case ARRAY -> records(schema.getElementType(), found);
            case MAP -> records(schema.getValueType(), found);
            case UNION -> schema.getTypes().forEach(branch -> records(branch, found));
            case RECORD -> {
                if (found.putIfAbsent(schema.getFullName(), schema) == null) schema.getFields().forEach(field -> records(field.schema(), found));
            }
            default -> {}
        }
        return found;
    }
}
