import java.nio.file.Files;
import java.security.KeyStore;
import java.util.Base64;
import java.util.Collections;
import java.util.HashMap;
import java.util.Map;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import org.apache.kafka.common.config.ConfigDef;
import org.apache.kafka.common.security.ssl.DefaultSslEngineFactory;

/** Converts a broker's key stores and inline keys to PEM files without a password, as an operator does for Raylog. */
final class KeyStores {
    /** A listener's prefix, if any, and the setting. */
    private static final Pattern STORE_SETTING = Pattern.compile("(.*)(ssl\\.(?:key|keystore|truststore)\\..+)");

    static void convertToPem(Map<String, String> properties) throws Exception {
        Map<String, Map<String, String>> byPrefix = new HashMap<>();
        for (String name : properties.keySet()) {
            Matcher parts = STORE_SETTING.matcher(name);
            if (parts.matches()) {
                byPrefix.computeIfAbsent(parts.group(1), unused -> new HashMap<>())
                        .put(parts.group(2), properties.get(name));
            }
        }
        // Some tests set only a password, to see that DescribeConfigs hides it.
        byPrefix.values().removeIf(settings -> settings.keySet().stream().allMatch(name -> name.endsWith(".password")));
        for (var entry : byPrefix.entrySet()) {
            entry.getValue().keySet().forEach(name -> properties.remove(entry.getKey() + name));
            try (var stores = new DefaultSslEngineFactory()) {
                stores.configure(new ConfigDef().withClientSslSupport().parse(entry.getValue()));
                String password = entry.getValue().getOrDefault("ssl.key.password", "");
                write(stores.keystore(), password, properties, entry.getKey() + "ssl.keystore");
                write(stores.truststore(), password, properties, entry.getKey() + "ssl.truststore");
            }
        }
    }

    private static void write(KeyStore store, String password, Map<String, String> properties, String setting)
            throws Exception {
        if (store == null) {
            return;
        }
        StringBuilder pem = new StringBuilder();
        for (String alias : Collections.list(store.aliases())) {
            if (store.isKeyEntry(alias)) {
                pem.append(block(
                        "PRIVATE KEY",
                        store.getKey(alias, password.toCharArray()).getEncoded()));
            }
            pem.append(block("CERTIFICATE", store.getCertificate(alias).getEncoded()));
        }
        properties.put(
                setting + ".location",
                Files.writeString(Files.createTempFile("store", ".pem"), pem).toString());
        properties.put(setting + ".type", "PEM");
    }

    private static String block(String label, byte[] bytes) {
        return "-----BEGIN %s-----\n%s\n-----END %1$s-----\n"
                .formatted(label, Base64.getMimeEncoder().encodeToString(bytes));
    }
}
