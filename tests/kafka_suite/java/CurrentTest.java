import java.util.List;
import java.util.Set;
import java.util.concurrent.ConcurrentSkipListSet;
import java.util.concurrent.CopyOnWriteArrayList;

/** What the adapter has observed during the running test, on any thread. */
public final class CurrentTest {
    private static volatile CurrentTest current = new CurrentTest();

    /** Failed comparisons after which the test was allowed to continue. */
    final List<String> mismatches = new CopyOnWriteArrayList<>();

    final Set<String> remarks = new ConcurrentSkipListSet<>();
    /** The first thing that the test needed and the adapter cannot provide. */
    volatile String obstacle;

    volatile boolean hasBroker;

    static CurrentTest get() {
        return current;
    }

    static void begin(boolean hasBroker) {
        current = new CurrentTest();
        current.hasBroker = hasBroker;
    }

    /** Replaces the body of a helper method that {@link Patch} disables. */
    public static void skipHelper(String name) {
        current.remarks.add("without " + name);
    }
}
