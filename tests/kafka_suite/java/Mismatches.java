import java.util.Arrays;
import java.util.List;
import org.opentest4j.AssertionFailedError;

/**
 * Lets a test continue after a difference in the wording of an error message, or with --keep-going after any failed
 * comparison, to show what lies behind it. Such a test still fails.
 */
public final class Mismatches {
    private static final boolean KEEPS_GOING = Boolean.getBoolean("suite.keepGoing");
    private static final int MISMATCHES_MAX = 200;
    /** The message in a printed response, or a whole sentence. */
    private static final String MESSAGE = "errorMessage=(null|'.*?')(?=[,)])|^[A-Z][a-z]+( \\S+){3,}$";

    /** Called by JUnit's assertions in place of throwing the error. */
    public static void assertionFailed(AssertionFailedError error) {
        boolean isPolling = error.getMessage().startsWith("Condition not met");
        if (!error.isExpectedDefined() || isPolling) {
            throw error;
        }
        List<String> mismatches = CurrentTest.get().mismatches;
        boolean isWording = differsOnlyInWording(error);
        if (!isWording && (!KEEPS_GOING || mismatches.size() > MISMATCHES_MAX)) {
            throw error;
        }
        mismatches.add((isWording ? "only wording: " : "") + error.getMessage());
        var callers = Arrays.stream(error.getStackTrace())
                .filter(frame -> frame.getClassName().contains("kafka"))
                .limit(2)
                .toList();
        System.err.println("MISMATCH " + callers + " " + error.getMessage());
    }

    private static boolean differsOnlyInWording(AssertionFailedError error) {
        String expected = error.getExpected().getStringRepresentation();
        String actual = error.getActual().getStringRepresentation();
        return !expected.equals(actual) && expected.replaceAll(MESSAGE, "").equals(actual.replaceAll(MESSAGE, ""));
    }
}
