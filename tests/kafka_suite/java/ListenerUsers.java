import java.net.InetAddress;
import java.util.HashMap;
import java.util.Map;
import java.util.Set;
import org.apache.kafka.common.network.ListenerName;
import org.apache.kafka.common.security.auth.KafkaPrincipal;
import org.apache.kafka.common.security.auth.KafkaPrincipalBuilder;
import org.apache.kafka.common.security.auth.PlaintextAuthenticationContext;

/**
 * Replaces a test's principal builders with a user for each listener, which is all that a builder can tell apart without
 * authentication.
 *
 * @param builders the class of each listener's builder
 */
record ListenerUsers(Map<String, String> builders) {
    private static final String SETTING = "principal.builder.class";

    /** Removes the builders from the properties, unless a listener authenticates. */
    static ListenerUsers extract(Map<String, String> properties, Map<String, String> protocols) {
        Map<String, String> builders = new HashMap<>();
        if (Set.of("PLAINTEXT").containsAll(protocols.values())) {
            String common = properties.remove(SETTING);
            for (String listener : protocols.keySet()) {
                String own = properties.remove(new ListenerName(listener).configPrefix() + SETTING);
                if (own != null || common != null) {
                    builders.put(listener, own != null ? own : common);
                }
            }
        }
        return new ListenerUsers(builders);
    }

    /** Returns the user that each listener's builder names now. */
    Map<String, String> current() throws ReflectiveOperationException {
        Map<String, String> users = new HashMap<>();
        for (String listener : builders.keySet()) {
            var builder = (KafkaPrincipalBuilder)
                    Class.forName(builders.get(listener)).getConstructor().newInstance();
            KafkaPrincipal principal =
                    builder.build(new PlaintextAuthenticationContext(InetAddress.getLoopbackAddress(), listener));
            if (!principal.getPrincipalType().equals(KafkaPrincipal.USER_TYPE)) {
                throw new NotApplicable("broker plugin: " + SETTING);
            }
            users.put(listener, principal.getName());
        }
        return users;
    }
}
