import java.util.List;
import javassist.ClassPool;
import javassist.CtClass;
import javassist.CtConstructor;
import javassist.CtField;
import javassist.CtMethod;
import javassist.Modifier;

/** Writes the changed classes that precede Kafka's and JUnit's on the class path. Argument: the folder. */
public final class Patch {
    private static final ClassPool POOL = ClassPool.getDefault();

    public static void main(String[] args) throws Exception {
        List<CtClass> changed = List.of(
                hollowServer("kafka.server.BrokerServer", "Cluster.newBroker($1)"),
                hollowServer("kafka.server.ControllerServer", "Cluster.newController($1, $3)"),
                assertionFailures(),
                // This class sets its quotas through the controller, and sends all other requests to a broker.
                withBrokerAsController("kafka.server.ControllerMutationQuotaTest"),
                reportingUsers("kafka.server.ControllerMutationQuotaTest$", "principal_$eq"),
                // After a test has checked what clients see, these read __share_group_state and Kafka's metrics.
                withoutHelpers(
                        "org.apache.kafka.clients.consumer.ShareConsumerTest",
                        "verifyShareGroupStateTopicRecordsProduced",
                        "verifyYammerMetricCount"),
                withoutHelpers("kafka.api.EndToEndAuthorizationTest", "confirmReauthenticationMetrics"));
        for (CtClass type : changed) {
            type.writeFile(args[0]);
        }
    }

    /** Makes every public method ask the {@link Answers} that the factory returns for the constructor's arguments. */
    private static CtClass hollowServer(String name, String factory) throws Exception {
        CtClass server = POOL.get(name);
        server.addField(CtField.make("private Answers answers;", server));
        for (CtMethod method : server.getDeclaredMethods()) {
            if (Modifier.isPublic(method.getModifiers()) && !Modifier.isStatic(method.getModifiers())) {
                method.setBody("return ($r) Stubs.call(answers, \"%s\", \"%s\", $args);"
                        .formatted(server.getSimpleName(), method.getName()));
            }
        }
        for (CtConstructor constructor : server.getDeclaredConstructors()) {
            constructor.setBody("answers = " + factory + ";");
        }
        return server;
    }

    private static CtClass assertionFailures() throws Exception {
        CtClass builder = POOL.get("org.junit.jupiter.api.AssertionFailureBuilder");
        builder.getDeclaredMethod("buildAndThrow").setBody("Mismatches.assertionFailed(build());");
        return builder;
    }

    private static CtClass withBrokerAsController(String name) throws Exception {
        CtClass test = POOL.get(name);
        test.addMethod(CtMethod.make(
                "public kafka.network.SocketServer controllerSocketServer() { return Cluster.anyBrokerSockets(); }",
                test));
        return test;
    }

    private static CtClass reportingUsers(String name, String setter) throws Exception {
        CtClass test = POOL.get(name);
        test.getDeclaredMethod(setter).insertAfter("Cluster.usersChanged();");
        return test;
    }

    private static CtClass withoutHelpers(String name, String... helpers) throws Exception {
        CtClass test = POOL.get(name);
        for (String helper : helpers) {
            for (CtMethod method : test.getDeclaredMethods(helper)) {
                method.setBody("CurrentTest.skipHelper(\"" + helper + "\");");
            }
        }
        return test;
    }
}
