"""Clients that know only a load balancer's address, so that each connection may reach any of three gateways."""

import json
import uuid
from contextlib import ExitStack, closing, contextmanager

import pytest
from confluent_kafka import Consumer, ConsumerGroupTopicPartitions, KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, NewPartitions, NewTopic
from kio.schema.errors import ErrorCode

from raylog.client.cluster import Cluster
from raylog.client.connection import ask
from raylog.client.controller import drain_node, nodes_of
from raylog.client.facts.cluster import gather_cluster_facts
from raylog.controller.placement.node import Node
from raylog.gateway.leaders.routing import OutOfReach
from raylog.model.ids import BALANCER_BROKER_ID
from tests.harness.client_zones import ZONES
from tests.harness.cluster import PATIENCE_S, running
from tests.harness.command import run_command
from tests.harness.group_connection import Connection, await_coordinators
from tests.harness.load import until
from tests.harness.share_member import ShareMember, accepted
from tests.harness.steady_producer import PARTITIONS, SteadyProducer, assert_exactly_what_was_acknowledged, read_all
from tests.harness.streams_member import StreamsMember
from tests.harness.tcp_balancer import TcpBalancer

pytestmark = pytest.mark.long

METADATA, FIND_COORDINATOR, LIST_GROUPS, API_VERSIONS, LOG_DIRS, REASSIGN = 3, 10, 16, 18, 35, 45
DESCRIBE_CLUSTER, LIST_TRANSACTIONS, DESCRIBE_PARTITIONS = 60, 66, 75


class Site:
    """A cluster with a load balancer for all nodes, and another for the zone ``east``."""

    def __init__(self, cluster, balancer, east):
        self.cluster, self.balancer, self.east = cluster, balancer, east
        self.bootstrap = balancer.address
        self.ports = [cluster.gateway(index).ports["OUTSIDE"] for index in range(3)]
        balancer.ports, east.ports = self.ports, self.ports[:1]
        self.client = Cluster(bootstrap=self.bootstrap, timeout_s=PATIENCE_S)

    def connections(self, client_id="tester"):
        """Yield a connection to each gateway's load-balanced listener."""
        self.cluster.await_routes()
        for port in self.ports:
            with closing(Connection(f"127.0.0.1:{port}", client_id)) as connection:
                yield connection

    def kill(self, index):
        """Kill and restart a gateway. Meanwhile, new connections go to the others."""
        self.balancer.ports = self.ports[:index] + self.ports[index + 1 :]
        self.cluster.kill_gateway(index)
        self.balancer.ports = self.ports


@contextmanager
def balanced(folder, **options):
    with TcpBalancer() as balancer, TcpBalancer() as east:
        configs = {
            "listeners": "INSIDE://127.0.0.1:9092,OUTSIDE://127.0.0.1:9094",
            "advertised.listeners": f"INSIDE://:9092,OUTSIDE://{balancer.address}",
            "listener.security.protocol.map": "INSIDE:PLAINTEXT,OUTSIDE:PLAINTEXT",
            "listener.name.outside.raylog.load.balancer": "true",
            "listener.name.outside.raylog.load.balancer.zones": f"east={east.address},empty={east.address}",
            "group.streams.initial.rebalance.delay.ms": "0",
            "group.share.record.lock.duration.ms": "60000",
        }
        with running(folder, broker_configs=configs, **options) as cluster:
            yield Site(cluster, balancer, east)


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    with balanced(tmp_path_factory.mktemp("cluster"), zones=ZONES) as site:
        for connection in site.connections():
            await_coordinators(connection)
        yield site


@pytest.fixture
def topic(site, make_topic):
    name = make_topic(site)(PARTITIONS)
    site.cluster.await_routes()
    return name


def metadata_of(connection, topic):
    asked = connection.part(METADATA, 8, "MetadataRequestTopic", name=topic)
    flags = {"include_cluster_authorized_operations": False, "include_topic_authorized_operations": False}
    return connection.ask(METADATA, 8, "Metadata", topics=(asked,), **flags)


def set_config(site, kind, name, key, value):
    operation = AlterConfigOpType.DELETE if value is None else AlterConfigOpType.SET
    resource = ConfigResource(
        kind, name, incremental_configs=[ConfigEntry(key, value, incremental_operation=operation)]
    )
    admin = AdminClient({"bootstrap.servers": site.bootstrap})
    admin.incremental_alter_configs([resource])[resource].result(PATIENCE_S)
    site.cluster.await_routes()


@pytest.mark.parametrize("zone", ["", "zone=east", "zone=west", "zone=empty"])
def test_every_gateway_shows_the_same_single_broker(site, topic, zone):
    expected = [(BALANCER_BROKER_ID, site.east.address if zone == "zone=east" else site.bootstrap)]
    for connection in site.connections(f"app,{zone}"):
        metadata = metadata_of(connection, topic)
        found = connection.ask(FIND_COORDINATOR, 4, "FindCoordinator", key_type=0, coordinator_keys=("group",))
        described = connection.ask(DESCRIBE_CLUSTER, 0, "DescribeCluster", include_cluster_authorized_operations=False)
        assert [(one.node_id, f"{one.host}:{one.port}") for one in metadata.brokers] == expected
        assert [(one.node_id, f"{one.host}:{one.port}") for one in found.coordinators] == expected
        assert [(one.broker_id, f"{one.host}:{one.port}") for one in described.brokers] == expected
        assert metadata.controller_id == described.controller_id == BALANCER_BROKER_ID
        paged = connection.ask(DESCRIBE_PARTITIONS, 0, "DescribeTopicPartitions", topics=())
        for part in (*metadata.topics[0].partitions, *paged.topics[0].partitions):
            assert {part.leader_id, *part.replica_nodes, *part.isr_nodes} == {BALANCER_BROKER_ID}
    with closing(Connection(site.cluster.bootstrap)) as inside:
        metadata = metadata_of(inside, topic)
    assert {part.leader_id for part in metadata.topics[0].partitions} < {one.node_id for one in metadata.brokers}


@pytest.mark.parametrize(
    ("name", "version", "ids"),
    [
        ("librdkafka", "2.16.0", 8),
        ("confluent-kafka-go", "2.16.0", 8),
        ("confluent-kafka-python", "2.16.0-rdkafka-2.15.1", 1),
        ("librdkafka", "2.3.0", 1),
        ("apache-kafka-java", "4.1.0", 1),
    ],
)
def test_only_recent_librdkafka_sees_spare_ids(site, topic, name, version, ids):
    for connection in site.connections():
        connection.ask(API_VERSIONS, 3, "ApiVersions", client_software_name=name, client_software_version=version)
        metadata = metadata_of(connection, topic)
        assert [f"{one.host}:{one.port}" for one in metadata.brokers] == [site.bootstrap] * ids
        assert len({one.node_id for one in metadata.brokers}) == ids
        assert {part.leader_id for part in metadata.topics[0].partitions} == {BALANCER_BROKER_ID}


def test_a_subnet_selects_the_zones_address(site, topic):
    set_config(site, "broker", str(BALANCER_BROKER_ID), "raylog.zone.subnets", "east=127.0.0.0/8")
    try:
        for connection in site.connections():
            assert [f"{one.host}:{one.port}" for one in metadata_of(connection, topic).brokers] == [site.east.address]
    finally:
        set_config(site, "broker", str(BALANCER_BROKER_ID), "raylog.zone.subnets", None)


def test_every_gateway_accepts_a_client_that_expects_the_balancers_broker(site, topic):
    software = {"client_software_name": "tester", "client_software_version": "1"}
    for connection in site.connections():
        cluster_id = metadata_of(connection, topic).cluster_id
        codes = [
            connection.ask(API_VERSIONS, 5, "ApiVersions", cluster_id=cluster, node_id=node, **software).error_code
            for cluster, node in [(cluster_id, BALANCER_BROKER_ID), (cluster_id, 1), ("other", BALANCER_BROKER_ID)]
        ]
        assert codes == [ErrorCode.none, ErrorCode.rebootstrap_required, ErrorCode.rebootstrap_required]


def test_every_gateway_lists_everything_once(site, topic):
    names = [f"listed-{number}" for number in range(4)]
    with closing(Connection(site.bootstrap)) as connection:
        for name in names:
            connection.enter(name)
            Producer({"bootstrap.servers": site.bootstrap, "transactional.id": name}).init_transactions(PATIENCE_S)
    for connection in site.connections():
        groups = connection.ask(LIST_GROUPS, 0, "ListGroups").groups
        assert sorted(one.group_id for one in groups if one.group_id in names) == names
        listed = connection.ask(LIST_TRANSACTIONS, 0, "ListTransactions", state_filters=(), producer_id_filters=())
        ids = [one.transactional_id for one in listed.transaction_states]
        assert sorted(one for one in ids if one in names) == names
        (log_dir,) = connection.ask(LOG_DIRS, 2, "DescribeLogDirs", topics=None).results
        numbers = [part.partition_index for one in log_dir.topics if one.name == topic for part in one.partitions]
        assert sorted(numbers) == list(range(PARTITIONS))


def test_assignments_to_the_balancers_broker_set_only_the_replica_count(site):
    admin, name, two = AdminClient({"bootstrap.servers": site.bootstrap}), "assigned", [BALANCER_BROKER_ID] * 2
    admin.create_topics([NewTopic(name, 1, replica_assignment=[two])])[name].result(PATIENCE_S)
    admin.create_partitions([NewPartitions(name, 2, [two])])[name].result(PATIENCE_S)
    leaders = site.cluster.leaders_of(name)
    topics = [{"name": name, "partitions": [{"partition_index": at, "replicas": two * 2} for at in range(2)]}]
    (response,) = ask(site.client, REASSIGN, 0, topics=topics, timeout=site.client.timeout).responses
    assert [part.error_code for part in response.partitions] == [ErrorCode.none] * 2
    for connection in site.connections():
        assert [list(one.replica_nodes) for one in metadata_of(connection, name).topics[0].partitions] == [two * 2] * 2
    assert site.cluster.leaders_of(name) == leaders


def test_virtual_broker_ids_share_the_balancers_address(tmp_path, make_topic):
    with balanced(tmp_path, gateways=3, default_wal="object") as site:
        topic, numbers = make_topic(site)(18), range(18)
        with SteadyProducer(site.bootstrap, topic, numbers, pause_s=0.02, **{"client.id": "brokers=3"}) as producer:
            producer.advance(10)
            metadata = producer._producer.list_topics(topic, PATIENCE_S)
        assert {f"{one.host}:{one.port}" for one in metadata.brokers.values()} == {site.bootstrap}
        assert {part.leader for part in metadata.topics[topic].partitions.values()} == set(sorted(metadata.brokers)[:3])
        assert_exactly_what_was_acknowledged(site.bootstrap, topic, producer.acknowledged, numbers)


@pytest.mark.parametrize("protocol", ["classic", "consumer"])
def test_an_idempotent_producer_and_a_group_survive_the_kill_of_each_gateway(site, topic, protocol):
    settings = {"group.id": topic, "group.protocol": protocol, "auto.offset.reset": "earliest", "client.rack": "west"}
    consumed = {number: [] for number in range(PARTITIONS)}

    def has_consumed(records):
        for message in consumer.consume(10_000, 0.05):
            assert message.error() is None
            consumed[message.partition()].append(message.value())
        return min(map(len, consumed.values())) >= records

    with closing(Consumer({"bootstrap.servers": site.bootstrap, **settings})) as consumer:
        consumer.subscribe([topic])
        with SteadyProducer(site.bootstrap, topic, pause_s=0.01) as producer:
            until(lambda: has_consumed(1), "the consumer has joined")
            for index in range(3):
                site.kill(index)
                producer.advance(20)
        until(lambda: has_consumed(len(producer.acknowledged[0])), "the consumer has caught up")
    assert consumed == producer.acknowledged
    assert_exactly_what_was_acknowledged(site.bootstrap, topic, producer.acknowledged)


def test_a_transaction_continues_on_other_gateways(site, topic):
    producer = Producer({"bootstrap.servers": site.bootstrap, "transactional.id": topic})
    producer.init_transactions(PATIENCE_S)
    for value, end in [(b"aborted", producer.abort_transaction), (b"committed", producer.commit_transaction)]:
        producer.begin_transaction()
        for index in range(3):
            producer.produce(topic, value, partition=index)
            assert producer.flush(PATIENCE_S) == 0
            site.kill(index)
        end(PATIENCE_S)
    found = until(lambda: len(read := read_all(site.bootstrap, topic)) == 3 and read, "the markers are written")
    assert found == {index: [b"committed"] for index in range(3)}


def committed_offsets(admin, group):
    """Return a group's offsets, or None if the request was sent on a closed connection."""
    try:
        listed = admin.list_consumer_group_offsets([ConsumerGroupTopicPartitions(group)])[group].result(PATIENCE_S)
    except KafkaException as error:
        if error.args[0].code() != KafkaError._TRANSPORT:
            raise
        return None
    return [part.offset for part in listed.topic_partitions]


@pytest.mark.parametrize("fault", ["disconnect", "kill"])
def test_default_librdkafka_keeps_its_group_coordinator_through_repeated_faults(site, topic, fault):
    settings = {"bootstrap.servers": site.bootstrap}
    admin, producer = AdminClient(settings), Producer({**settings, "transactional.id": topic})
    producer.init_transactions(PATIENCE_S)
    with closing(Consumer({**settings, "group.id": topic, "enable.auto.commit": False})) as consumer:
        consumer.assign([TopicPartition(topic, 0, 0)])
        group = consumer.consumer_group_metadata()
        for number in range(4):
            if number and fault == "kill":
                site.kill(number - 1)
            elif number:
                site.balancer.disconnect()
            producer.begin_transaction()
            producer.produce(topic, b"%d" % number, partition=0)
            assert producer.flush(PATIENCE_S) == 0
            producer.send_offsets_to_transaction([TopicPartition(topic, 0, number)], group, PATIENCE_S)
            producer.commit_transaction(PATIENCE_S)
            assert until(lambda: consumer.poll(0.05), "the record is consumed").value() == b"%d" % number
            until(lambda at=number: committed_offsets(admin, topic) == [at], "the offset is committed")
    assert admin.describe_consumer_groups([topic])[topic].result(PATIENCE_S).coordinator.id == BALANCER_BROKER_ID
    assert [one.group_id for one in admin.list_consumer_groups().result(PATIENCE_S).valid].count(topic) == 1


def test_a_share_member_regains_its_records_although_its_previous_gateway_never_releases_them(site, topic):
    set_config(site, "group", topic, "share.auto.offset.reset", "earliest")
    producer = Producer({"bootstrap.servers": site.bootstrap})
    producer.produce(topic, b"job", partition=0)
    assert producer.flush(PATIENCE_S) == 0
    with ExitStack() as stack:
        member = ShareMember(f"127.0.0.1:{site.ports[0]}", topic, topic).join()
        stack.callback(member.connection.close)
        until(lambda: member.beat() and member.partitions, "the member has partitions")
        assert until(member.fetch, "the record is delivered") == [(0, 0, 1, b"job")]
        member.connection, member.epoch = stack.enter_context(closing(Connection(f"127.0.0.1:{site.ports[1]}"))), 0
        records = until(member.fetch, "the record is delivered again, long before its lock expires", looks=40)
        assert [value for *_, value in records] == [b"job"]
        assert member.codes(*accepted(records)) == [ErrorCode.none]


def test_a_streams_member_keeps_its_tasks_on_every_gateway(site, topic):
    member = StreamsMember(site.bootstrap, str(uuid.uuid4()), topic)
    with closing(member.connection):
        until(lambda: member.beat() and member.active, "the member has tasks")
    for connection in site.connections():
        member.connection = connection
        assert member.beat().error_code is ErrorCode.none
        assert member.active == {"0": tuple(range(PARTITIONS))}


def test_a_draining_node_closes_only_its_load_balanced_connections(tmp_path, make_topic):
    with balanced(tmp_path, gateways=3) as site, closing(Connection(site.cluster.addresses[2])) as inside:
        mounts = dict.fromkeys(site.cluster.wal, "")
        nodes = [Node(name=f"node-{at}", start_id=str(at), mounts=mounts, leaders=0 if at else 2) for at in range(3)]
        site.cluster.run(site.cluster._running.controller._controller.see_nodes(nodes))
        topic = make_topic(site)(PARTITIONS)
        site.balancer.ports = site.ports[2:]
        with SteadyProducer(site.bootstrap, topic, pause_s=0.01) as producer:
            producer.advance(20)
            site.balancer.ports = site.ports[:2]
            assert site.ports[2] in site.balancer.connected
            drain_node(site.client, "node-2", drain=True)
            until(lambda: site.ports[2] not in site.balancer.connected, "the clients have left the node")
            producer.advance(20)
        assert [node["node"] for node in nodes_of(site.client) if node["drain"]] == ["node-2"]
        assert len(metadata_of(inside, topic).brokers) == 2
        assert_exactly_what_was_acknowledged(site.bootstrap, topic, producer.acknowledged)


def test_a_producer_leaves_a_gateway_that_cannot_reach_its_leaders(tmp_path, make_topic, monkeypatch):
    with balanced(tmp_path, gateways=3) as site:
        topic = make_topic(site)(PARTITIONS)
        routes, lost = site.cluster.gateway(2)._leaders.routes, frozenset({"node-0"})
        publish = routes.note_out_of_reach
        site.balancer.ports = site.ports[2:]
        with SteadyProducer(site.bootstrap, topic, pause_s=0.01) as producer:
            producer.advance(20)
            site.balancer.ports = site.ports[:2]
            monkeypatch.setattr(routes, "note_out_of_reach", lambda _: publish(OutOfReach(nodes=lost, lasting=lost)))
            until(lambda: routes.index.out_of_reach.lasting, "the gateway has lost the leaders' node")
            producer.advance(20)
        assert_exactly_what_was_acknowledged(site.bootstrap, topic, producer.acknowledged)


def test_raylogs_commands_work_through_the_load_balancer(site, topic, capfd):
    with closing(Connection(site.bootstrap)) as connection:
        connection.enter("operators")
    status = json.loads(run_command(capfd, "status", "--json", "-b", site.bootstrap))
    assert [broker["address"] for broker in status["brokers"]] == site.cluster.addresses
    assert run_command(capfd, "groups", "list", "-b", site.bootstrap).count("operators") == 1
    leaders = site.cluster.leaders_of(topic)
    (target,) = set(leaders) - {leaders[0]}
    run_command(capfd, "move", f"{topic}:0", "--to", str(target), "-b", site.bootstrap)
    assert site.cluster.leader_of(topic, 0) == target
    facts = gather_cluster_facts(site.client, metrics=[], seconds=0)
    assert not facts.unseen
    assert len(facts.brokers) == len(site.client.each_broker(site.client.metadata())) == 1
    assert facts.broker_settings["advertised.listeners"] == f"OUTSIDE://{site.bootstrap}"
