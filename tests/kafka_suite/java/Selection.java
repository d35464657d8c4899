import java.util.HashMap;
import java.util.Map;
import org.junit.jupiter.api.extension.ConditionEvaluationResult;
import org.junit.jupiter.api.extension.ExecutionCondition;
import org.junit.jupiter.api.extension.ExtensionContext;
import org.junit.platform.engine.FilterResult;
import org.junit.platform.engine.support.descriptor.MethodSource;
import org.junit.platform.launcher.PostDiscoveryFilter;

/**
 * Names the tests of a job, and disables those that it does not ask for. The variants of a method are called
 * {@code method}, {@code method#2} and so on. JUnit loads this class as an extension.
 */
public final class Selection implements ExecutionCondition {
    static final String NOT_SELECTED = "not selected";

    private static final Map<String, Integer> variants = new HashMap<>();
    private static final Map<String, Boolean> firstIsCombined = new HashMap<>();
    private static final Map<String, String> namesById = new HashMap<>();
    private static Runner.Job job;

    static void begin(Runner.Job next) {
        job = next;
        variants.clear();
        firstIsCombined.clear();
        namesById.clear();
    }

    static String nameOf(String type) {
        return type.replace("org.apache.kafka.", "");
    }

    static String nameOf(MethodSource method) {
        return nameOf(method.getClassName()) + "." + method.getMethodName().replace(' ', '_');
    }

    /** Returns the name of a variant that this class has seen, or else the fallback. */
    static String variantName(String uniqueId, String fallback) {
        return namesById.getOrDefault(uniqueId, fallback);
    }

    static PostDiscoveryFilter methodFilter() {
        return test -> FilterResult.includedIf(
                !(test.getSource().orElse(null) instanceof MethodSource method) || hasWantedVariant(nameOf(method)));
    }

    private static boolean hasWantedVariant(String method) {
        return isWanted(method, method) || job.only().stream().anyMatch(name -> name.startsWith(method + "#"));
    }

    /** In a job, {@code method#*} stands for all variants. */
    private static boolean isWanted(String method, String variant) {
        return job.only() == null || job.only().contains(variant) || job.only().contains(method + "#*");
    }

    @Override
    public ConditionEvaluationResult evaluateExecutionCondition(ExtensionContext test) {
        boolean isTemplate = test.getUniqueId().matches(".*\\[test-template:[^/]*");
        if (test.getTestMethod().isEmpty() || test.getTestInstance().isEmpty() || isTemplate) {
            return ConditionEvaluationResult.enabled("a container");
        }
        String method = nameOf(MethodSource.from(test.getRequiredTestClass(), test.getRequiredTestMethod()));
        // Kafka repeats many tests with combined and with separate controllers, which is the same to Raylog.
        boolean isCombined = test.getDisplayName().contains("Type=Raft-Combined");
        if (firstIsCombined.computeIfAbsent(method, unused -> isCombined) != isCombined) {
            return ConditionEvaluationResult.disabled(NOT_SELECTED);
        }
        int number = variants.merge(method, 1, Integer::sum);
        String variant = number == 1 ? method : method + "#" + number;
        namesById.put(test.getUniqueId(), variant);
        return isWanted(method, variant) && !job.done().contains(variant)
                ? ConditionEvaluationResult.enabled("selected")
                : ConditionEvaluationResult.disabled(NOT_SELECTED);
    }
}
