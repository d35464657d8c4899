import java.io.IOException;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ConcurrentSkipListMap;
import kafka.network.SocketServer;
import kafka.server.KafkaConfig;
import kafka.server.SharedServer;
import org.apache.kafka.metadata.bootstrap.BootstrapMetadata;

/**
 * The Raylog cluster behind the servers of one test cluster. It starts with the first broker and stops with the last
 * controller. Starting or stopping a broker adds or removes a node.
 */
public final class Cluster {
    record Node(int broker, String rack) {}

    private static final Map<String, Cluster> clusters = new ConcurrentHashMap<>();

    private final String id;
    private final Map<Integer, BrokerStandIn> running = new ConcurrentSkipListMap<>();
    private final Set<Integer> brokerIds = ConcurrentHashMap.newKeySet();
    private KafkaConfig controllerConfig;
    private BootstrapMetadata bootstrap;
    private ListenerUsers users;
    private boolean isStarted;
    private int controllers;

    private Cluster(String id) {
        this.id = id;
    }

    /** Replaces the constructor of BrokerServer. */
    public static Answers newBroker(SharedServer shared) {
        Cluster cluster = of(shared);
        cluster.brokerIds.add(shared.brokerConfig().nodeId());
        return new BrokerStandIn(cluster, shared);
    }

    /** Replaces the constructor of ControllerServer. */
    public static Answers newController(SharedServer shared, BootstrapMetadata bootstrap) {
        Cluster cluster = of(shared);
        cluster.controllerConfig = shared.controllerConfig();
        cluster.bootstrap = bootstrap;
        return new ControllerStandIn(cluster, shared);
    }

    private static Cluster of(SharedServer shared) {
        return clusters.computeIfAbsent(shared.clusterId(), Cluster::new);
    }

    /** Called after a test has changed the user that its principal builder names. */
    public static void usersChanged() throws Exception {
        for (Cluster cluster : clusters.values()) {
            if (cluster.isStarted) {
                cluster.sendUsers();
            }
        }
    }

    /** Returns a socket server on which every listener is the adapter's own, of any running broker. */
    public static SocketServer anyBrokerSockets() {
        Wire wire = clusters.values().iterator().next().wire();
        return Stubs.of(SocketServer.class, "boundPort", wire::port);
    }

    static boolean hasRunningBroker() {
        return clusters.values().stream().anyMatch(cluster -> !cluster.running.isEmpty());
    }

    static void stopAll() throws IOException {
        for (Cluster cluster : clusters.values()) {
            cluster.stop();
        }
    }

    boolean isRunning(BrokerStandIn broker) {
        return running.get(broker.id()) == broker;
    }

    /** Returns a connection to any running broker. */
    Wire wire() {
        return running.values().stream()
                .findFirst()
                .orElseThrow(() -> new NotApplicable("internals: a controller without brokers"))
                .wire();
    }

    synchronized void startBroker(BrokerStandIn broker) throws Exception {
        if (isRunning(broker)) {
            return;
        }
        CurrentTest.get().hasBroker = true;
        Node node = new Node(broker.id(), broker.config.getString("broker.rack"));
        if (running.isEmpty() && broker.ports == null) {
            ClusterSettings settings = ClusterSettings.of(controllerConfig, broker.config, bootstrap);
            users = settings.users();
            sendUsers();
            Host.ask(id, "configure", Map.of("first_node", node, "brokers", brokerIds, "test", settings));
            isStarted = true;
        }
        broker.ports = Host.ask(id, "add_node", node);
        running.put(broker.id(), broker);
    }

    synchronized void stopBroker(BrokerStandIn broker) throws IOException {
        if (running.remove(broker.id(), broker)) {
            Host.ask(id, "remove_node", Map.of("broker", broker.id()));
        }
    }

    synchronized void startController() {
        controllers++;
    }

    synchronized void stopController() throws IOException {
        if (!running.isEmpty()) {
            throw new NotApplicable("internals: ControllerServer.shutdown");
        }
        if (--controllers <= 0) {
            stop();
        }
    }

    /** Waits until every broker knows the controller's latest metadata. */
    void awaitMetadata() throws IOException {
        Host.ask(id, "await_routes", Map.of());
    }

    private void sendUsers() throws Exception {
        Host.ask(id, "set_users", users.current());
    }

    private synchronized void stop() throws IOException {
        clusters.remove(id);
        running.clear();
        if (isStarted) {
            isStarted = false;
            Host.ask(id, "stop", Map.of());
        }
    }
}
