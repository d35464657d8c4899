import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.PrintStream;
import java.util.Map;
import org.junit.platform.engine.TestExecutionResult;
import org.junit.platform.engine.TestSource;
import org.junit.platform.engine.support.descriptor.ClassSource;
import org.junit.platform.engine.support.descriptor.MethodSource;
import org.junit.platform.launcher.TestExecutionListener;
import org.junit.platform.launcher.TestIdentifier;

/** Reports the start and the result of each test to worker.py, as lines of JSON. */
final class Reporter implements TestExecutionListener {
    private static final ObjectMapper JSON = new ObjectMapper();

    private final PrintStream events;
    private final PrintStream log = System.err; // some tests replace System.err
    private final boolean onKafka;

    Reporter(PrintStream events, boolean onKafka) {
        this.events = events;
        this.onKafka = onKafka;
    }

    @Override
    public void executionStarted(TestIdentifier test) {
        CurrentTest.begin(Cluster.hasRunningBroker());
        if (test.isTest()) {
            log.println("=== " + nameOf(test) + " " + test.getDisplayName());
            send(Map.of("event", "started", "name", nameOf(test)));
        }
    }

    @Override
    public void executionSkipped(TestIdentifier test, String reason) {
        if (!reason.equals(Selection.NOT_SELECTED)) {
            report(test, "SKIP", reason);
        }
    }

    @Override
    public void executionFinished(TestIdentifier test, TestExecutionResult result) {
        Throwable error = result.getThrowable().orElse(null);
        if (error != null) {
            error.printStackTrace(log);
        } else if (!test.isTest()) {
            return;
        }
        CurrentTest seen = CurrentTest.get();
        if (seen.obstacle != null) {
            report(test, "N/A", seen.obstacle);
        } else if (result.getStatus() == TestExecutionResult.Status.FAILED) {
            report(test, "FAIL", String.valueOf(error));
        } else if (!seen.mismatches.isEmpty()) {
            report(test, "FAIL", seen.mismatches.get(0));
        } else if (error != null) {
            report(test, "SKIP", error.toString());
        } else if (seen.hasBroker || onKafka) {
            report(test, "PASS", String.join(", ", seen.remarks));
        } else {
            report(test, "SKIP", "uses no broker");
        }
    }

    void jobEnded(boolean isReusable) {
        send(Map.of("event", "ended", "is_reusable", isReusable));
    }

    private void report(TestIdentifier test, String status, String detail) {
        send(Map.of("event", "result", "name", nameOf(test), "status", status, "detail", detail));
    }

    private void send(Map<String, Object> event) {
        events.println(JSON.valueToTree(event));
        events.flush();
    }

    /** Returns the empty name for a failure of JUnit's engine. */
    private static String nameOf(TestIdentifier test) {
        TestSource source = test.getSource().orElse(null);
        if (source instanceof MethodSource method) {
            return Selection.variantName(test.getUniqueId(), Selection.nameOf(method));
        }
        return source instanceof ClassSource type ? Selection.nameOf(type.getClassName()) : "";
    }
}
