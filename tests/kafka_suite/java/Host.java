import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.IOException;
import java.util.Map;

/** The connection to host.py, the process that runs Raylog for this JVM. */
final class Host {
    private static final ObjectMapper JSON = new ObjectMapper();
    private static Process process;

    /** Waits until the host is ready, so that its start does not count against a test's time limit. */
    static synchronized void start() throws IOException {
        String python = System.getProperty("suite.python");
        process = new ProcessBuilder(python, "-m", "tests.kafka_suite.host", System.getProperty("suite.wal"))
                .redirectError(ProcessBuilder.Redirect.INHERIT)
                .start();
        receive();
    }

    static synchronized JsonNode ask(String cluster, String action, Object arguments) throws IOException {
        String request = JSON.writeValueAsString(Map.of("cluster", cluster, "action", action, "arguments", arguments));
        process.outputWriter().append(request).append('\n').flush();
        return receive();
    }

    private static JsonNode receive() throws IOException {
        String line = process.inputReader().readLine();
        if (line == null) {
            throw new IOException("Raylog's process has exited.");
        }
        JsonNode response = JSON.readTree(line);
        if (response.has("obstacle")) {
            throw new NotApplicable(response.get("obstacle").asText());
        }
        if (response.has("error")) {
            throw new IOException(response.get("error").asText());
        }
        return response.get("result");
    }
}
