import com.fasterxml.jackson.annotation.JsonIgnore;
import java.util.ArrayList;
import java.util.Collection;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import java.util.stream.Collectors;
import javax.security.auth.login.AppConfigurationEntry;
import javax.security.auth.login.Configuration;
import kafka.server.KafkaConfig;
import org.apache.kafka.clients.admin.ScramMechanism;
import org.apache.kafka.common.config.types.Password;
import org.apache.kafka.common.metadata.UserScramCredentialRecord;
import org.apache.kafka.metadata.bootstrap.BootstrapMetadata;

/**
 * What a test has configured, for settings.py.
 *
 * @param properties those of the controller and of the first broker, because Raylog's settings are cluster-wide
 * @param protocols the security protocol of each listener
 * @param users are sent separately, because they can change
 * @param passwords the users of the brokers' JAAS file
 * @param credentials the SCRAM credentials with which the cluster was formatted
 */
record ClusterSettings(
        Map<String, String> properties,
        Map<String, String> protocols,
        @JsonIgnore ListenerUsers users,
        Map<String, String> passwords,
        List<Credential> credentials) {

    record Credential(String user, String mechanism, int iterations, byte[] salt, byte[] storedKey, byte[] serverKey) {}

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
        ListenerUsers users = ListenerUsers.extract(properties, protocols);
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
