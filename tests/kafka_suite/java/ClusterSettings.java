import java.net.InetAddress;
import java.util.ArrayList;
import java.util.Collection;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeMap;
import java.util.stream.Collectors;
import javax.security.auth.login.AppConfigurationEntry;
import javax.security.auth.login.Configuration;
import kafka.server.KafkaConfig;
import org.apache.kafka.clients.admin.ScramMechanism;
import org.apache.kafka.common.config.types.Password;
import org.apache.kafka.common.metadata.UserScramCredentialRecord;
import org.apache.kafka.common.network.ListenerName;
import org.apache.kafka.common.security.auth.KafkaPrincipal;
import org.apache.kafka.common.security.auth.KafkaPrincipalBuilder;
import org.apache.kafka.common.security.auth.PlaintextAuthenticationContext;
import org.apache.kafka.metadata.bootstrap.BootstrapMetadata;

/**
 * What a test has configured, for settings.py.
 *
 * @param properties those of the controller and of the first broker, because Raylog's settings are cluster-wide
 * @param protocols the security protocol of each listener
 * @param users the fixed user of each listener, in place of a principal builder
 * @param passwords the users of the brokers' JAAS file
 * @param credentials the SCRAM credentials with which the cluster was formatted
 */
record ClusterSettings(
        Map<String, String> properties,
        Map<String, String> protocols,
        Map<String, String> users,
        Map<String, String> passwords,
        List<Credential> credentials) {

    record Credential(String user, String mechanism, int iterations, byte[] salt, byte[] storedKey, byte[] serverKey) {}

    private static final String PRINCIPAL_BUILDER = "principal.builder.class";
    /** Raylog cannot turn these features off. */
    private static final Map<String, Integer> FEATURE_LEVELS =
            Map.of("transaction.version", 2, "group.version", 1, "share.version", 1, "streams.version", 1);

    static ClusterSettings of(KafkaConfig controller, KafkaConfig broker, BootstrapMetadata bootstrap)
            throws Exception {
        FEATURE_LEVELS.forEach((feature, level) -> {
            if (bootstrap.featureLevel(feature) < level) {
                throw new NotApplicable("lower feature level");
            }
        });
        Map<String, String> properties = new TreeMap<>();
        for (KafkaConfig config : List.of(controller, broker)) {
            config.originals().forEach((name, value) -> properties.put(name, asText(value)));
        }
        KeyStores.convertToPem(properties);
        Map<String, String> protocols = new LinkedHashMap<>();
        broker.dataPlaneListeners()
                .foreach(listener -> protocols.put(listener.listener(), listener.securityProtocol().name));
        Map<String, String> users = replacePrincipalBuilders(properties, protocols);
        return new ClusterSettings(properties, protocols, users, jaasPasswords(), scramCredentials(bootstrap));
    }

    private static String asText(Object value) {
        if (value instanceof Password password) {
            return password.value();
        }
        if (value instanceof Collection<?> items) {
            return items.stream().map(ClusterSettings::asText).collect(Collectors.joining(","));
        }
        return value instanceof Class<?> type ? type.getName() : String.valueOf(value);
    }

    /** Removes the principal builders if no listener authenticates, and returns the user that each listener gets. */
    private static Map<String, String> replacePrincipalBuilders(
            Map<String, String> properties, Map<String, String> protocols) throws Exception {
        Map<String, String> users = new HashMap<>();
        if (!Set.of("PLAINTEXT").containsAll(protocols.values())) {
            return users;
        }
        String common = properties.remove(PRINCIPAL_BUILDER);
        for (String listener : protocols.keySet()) {
            String own = properties.remove(new ListenerName(listener).configPrefix() + PRINCIPAL_BUILDER);
            if (own != null || common != null) {
                users.put(listener, userOf(listener, own != null ? own : common));
            }
        }
        return users;
    }

    private static String userOf(String listener, String builderClass) throws Exception {
        var builder = (KafkaPrincipalBuilder)
                Class.forName(builderClass).getConstructor().newInstance();
        KafkaPrincipal principal =
                builder.build(new PlaintextAuthenticationContext(InetAddress.getLoopbackAddress(), listener));
        if (!principal.getPrincipalType().equals(KafkaPrincipal.USER_TYPE)) {
            throw new NotApplicable("broker plugin: " + PRINCIPAL_BUILDER);
        }
        return principal.getName();
    }

    private static Map<String, String> jaasPasswords() {
        Map<String, String> passwords = new HashMap<>();
        if (System.getProperty("java.security.auth.login.config") == null) {
            return passwords;
        }
        AppConfigurationEntry[] modules = Configuration.getConfiguration().getAppConfigurationEntry("KafkaServer");
        for (AppConfigurationEntry module : modules == null ? new AppConfigurationEntry[0] : modules) {
            module.getOptions().forEach((option, value) -> {
                if (option.startsWith("user_")) {
                    passwords.put(option.substring("user_".length()), (String) value);
                }
            });
        }
        return passwords;
    }

    private static List<Credential> scramCredentials(BootstrapMetadata bootstrap) {
        List<Credential> credentials = new ArrayList<>();
        for (var entry : bootstrap.records()) {
            if (entry.message() instanceof UserScramCredentialRecord scram) {
                String mechanism = ScramMechanism.fromType(scram.mechanism()).mechanismName();
                credentials.add(new Credential(
                        scram.name(),
                        mechanism,
                        scram.iterations(),
                        scram.salt(),
                        scram.storedKey(),
                        scram.serverKey()));
            }
        }
        return credentials;
    }
}
