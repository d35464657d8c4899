import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.BufferedReader;
import java.io.InputStream;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.util.Set;
import java.util.regex.Pattern;
import org.junit.platform.engine.discovery.DiscoverySelectors;
import org.junit.platform.launcher.Launcher;
import org.junit.platform.launcher.core.LauncherDiscoveryRequestBuilder;
import org.junit.platform.launcher.core.LauncherFactory;

/**
 * A worker's main class. It runs a test class for each line of JSON on its standard input, and writes its events to the
 * file that its argument names.
 */
public final class Runner {
    /** Runs the tests in {@code only}, or all if that is null, except those in {@code done}. */
    record Job(String type, Set<String> only, Set<String> done) {}

    private static final boolean ON_KAFKA = Boolean.getBoolean("suite.onKafka");
    private static final Pattern CLIENT_THREAD =
            Pattern.compile("kafka-(admin|producer|coordinator)|consumer_|StreamThread");

    public static void main(String[] args) throws Exception {
        BufferedReader jobs = new BufferedReader(new InputStreamReader(System.in));
        System.setIn(InputStream.nullInputStream());
        Reporter reporter = new Reporter(new PrintStream(args[0]), ON_KAFKA);
        if (!ON_KAFKA) {
            Host.start();
        }
        Launcher launcher = LauncherFactory.create();
        for (String line = jobs.readLine(); line != null; line = jobs.readLine()) {
            run(launcher, new ObjectMapper().readValue(line, Job.class), reporter);
            Cluster.stopAll();
            reporter.jobEnded(!hasLeakedClients());
        }
        Runtime.getRuntime().halt(0);
    }

    private static void run(Launcher launcher, Job job, Reporter reporter) {
        Selection.begin(job);
        var request = LauncherDiscoveryRequestBuilder.request()
                .selectors(DiscoverySelectors.selectClass(job.type()))
                .filters(Selection.methodFilter())
                .configurationParameter("junit.jupiter.extensions.autodetection.enabled", "true")
                // Some tests read their parameters from the display name.
                .configurationParameter(
                        "junit.jupiter.params.displayname.default", "{displayName}.{argumentsWithNames}")
                .configurationParameter("junit.jupiter.execution.timeout.default", System.getProperty("suite.timeout"))
                .build();
        launcher.execute(request, reporter);
    }

    /** A client that outlives its test would connect to later clusters, and fail Kafka's own checks for leaks. */
    private static boolean hasLeakedClients() {
        return Thread.getAllStackTraces().keySet().stream()
                .anyMatch(thread -> CLIENT_THREAD.matcher(thread.getName()).find());
    }
}
