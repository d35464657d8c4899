/** Stops a test that needs something that only Kafka's own broker has. It counts even if the test catches it. */
final class NotApplicable extends Error {
    NotApplicable(String obstacle) {
        super(obstacle);
        CurrentTest test = CurrentTest.get();
        if (test.obstacle == null) {
            test.obstacle = obstacle;
        }
    }
}
