/** Implements some methods of one of Kafka's classes, by their names. */
public interface Answers {
    /** The result of any other method, which makes the test not applicable. */
    Object UNKNOWN = new Object();

    Object to(String method, Object[] args) throws Exception;
}
