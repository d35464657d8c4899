import java.io.File;
import java.nio.file.Files;
import java.security.KeyStore;
import java.util.Base64;
import java.util.Collections;
import java.util.List;
import java.util.Map;

/** Converts a broker's Java key stores to PEM files, as an operator does for Raylog. */
final class KeyStores {
    private static final String LOCATION = ".location";

    /** Changes the settings of every store, including those of a single listener. */
    static void convertToPem(Map<String, String> properties) throws Exception {
        for (String name : List.copyOf(properties.keySet())) {
            if (name.endsWith("ssl.keystore" + LOCATION) || name.endsWith("ssl.truststore" + LOCATION)) {
                convert(properties, name.substring(0, name.length() - LOCATION.length()));
            }
        }
    }

    private static void convert(Map<String, String> properties, String store) throws Exception {
        char[] password = properties.remove(store + ".password").toCharArray();
        KeyStore entries = KeyStore.getInstance(new File(properties.get(store + LOCATION)), password);
        StringBuilder pem = new StringBuilder();
        for (String alias : Collections.list(entries.aliases())) {
            if (entries.isKeyEntry(alias)) {
                char[] keyPassword = properties
                        .remove(store.replace("keystore", "key.password"))
                        .toCharArray();
                pem.append(
                        block("PRIVATE KEY", entries.getKey(alias, keyPassword).getEncoded()));
            }
            pem.append(block("CERTIFICATE", entries.getCertificate(alias).getEncoded()));
        }
        properties.put(
                store + LOCATION,
                Files.writeString(Files.createTempFile("store", ".pem"), pem).toString());
        properties.put(store + ".type", "PEM");
    }

    private static String block(String label, byte[] bytes) {
        return "-----BEGIN %s-----\n%s\n-----END %1$s-----\n"
                .formatted(label, Base64.getMimeEncoder().encodeToString(bytes));
    }
}
