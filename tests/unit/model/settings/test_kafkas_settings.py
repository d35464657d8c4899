"""Each setting has the same type and accepts the same values as in Apache Kafka 4.4.

Each row comes from Kafka's ConfigDefs (LogConfig, KafkaConfig, QuotaConfig) and from the additional checks that
KafkaConfig makes at startup. It gives the name, the type and the accepted values, as ranges or words. If it lists no
values, every value of the type is accepted.
"""

import re

import pytest

from raylog.model.admin import ConfigChange
from raylog.model.errors import InvalidError
from raylog.model.settings.broker_config import altered, validate
from raylog.model.settings.broker_config_keys import BROKER_CONFIGS, known
from raylog.model.settings.config_key import ConfigType
from raylog.model.settings.topic_config import TOPIC_CONFIGS

TOPICS = """
cleanup.policy LIST compact|delete|compact,delete
compression.gzip.level INT -1|1..9
compression.lz4.level INT 1..17
compression.type STRING uncompressed|zstd|lz4|snappy|gzip|producer
compression.zstd.level INT -131072..22
delete.retention.ms LONG 0..
errors.deadletterqueue.group.enable BOOLEAN
file.delete.delay.ms LONG 0..
flush.messages LONG 1..
flush.ms LONG 0..
follower.replication.throttled.replicas LIST *|0:1|0:1,1:2
index.interval.bytes INT 0..
leader.replication.throttled.replicas LIST *|0:1|0:1,1:2
local.retention.bytes LONG -2..
local.retention.ms LONG -2..
max.compaction.lag.ms LONG 1..
max.decompressed.message.bytes INT 1..2147483639
max.message.bytes INT 0..
message.timestamp.after.max.ms LONG 0..
message.timestamp.before.max.ms LONG 0..
message.timestamp.type STRING CreateTime|LogAppendTime
min.cleanable.dirty.ratio DOUBLE 0..1
min.compaction.lag.ms LONG 0..
min.insync.replicas INT 1..
preallocate BOOLEAN
remote.copy.lag.bytes LONG -1..
remote.copy.lag.ms LONG -1..
remote.log.copy.disable BOOLEAN
remote.log.delete.on.disable BOOLEAN
remote.storage.enable BOOLEAN
retention.bytes LONG
retention.ms LONG -1..
segment.bytes INT 1048576..
segment.index.bytes INT 4..
segment.jitter.ms LONG 0..
segment.ms LONG 1..
unclean.leader.election.enable BOOLEAN
"""

CLUSTER_WIDE = """
background.threads INT 1..
compression.gzip.level INT -1|1..9
compression.lz4.level INT 1..17
compression.type STRING uncompressed|zstd|lz4|snappy|gzip|producer
compression.zstd.level INT -131072..22
follower.replication.throttled.rate LONG 0..
leader.replication.throttled.rate LONG 0..
log.cleaner.backoff.ms LONG 0..
log.cleaner.dedupe.buffer.size LONG
log.cleaner.delete.retention.ms LONG 0..
log.cleaner.io.buffer.load.factor DOUBLE
log.cleaner.io.buffer.size INT 0..
log.cleaner.io.max.bytes.per.second DOUBLE
log.cleaner.max.compaction.lag.ms LONG 1..
log.cleaner.min.cleanable.ratio DOUBLE 0..1
log.cleaner.min.compaction.lag.ms LONG 0..
log.cleaner.threads INT 0..
log.cleanup.policy LIST compact|delete|compact,delete
log.flush.interval.messages LONG 1..
log.flush.interval.ms LONG 0..
log.index.interval.bytes INT 0..
log.index.size.max.bytes INT 4..
log.local.retention.bytes LONG -2..
log.local.retention.ms LONG -2..
log.message.timestamp.after.max.ms LONG 0..
log.message.timestamp.before.max.ms LONG 0..
log.message.timestamp.type STRING CreateTime|LogAppendTime
log.preallocate BOOLEAN
log.remote.copy.lag.bytes LONG -1..
log.remote.copy.lag.ms LONG -1..
log.retention.bytes LONG
log.retention.ms LONG ..-1|1..
follower.fetch.last.tiered.offset.enable BOOLEAN
group.consumer.assignment.interval.ms INT 0..
group.coordinator.cached.buffer.max.bytes INT 524288..
group.share.assignment.interval.ms INT 0..
group.streams.assignment.interval.ms INT 0..
remote.log.manager.follower.thread.pool.size INT 1..
share.coordinator.cached.buffer.max.bytes INT 524288..
log.roll.jitter.ms LONG 0..
log.roll.ms LONG 1..
log.segment.bytes INT 1048576..
log.segment.delete.delay.ms LONG 0..
max.connection.creation.rate INT 0..
max.connections INT 0..
max.connections.per.ip INT 0..
max.connections.per.ip.overrides STRING
max.decompressed.message.bytes INT 1..2147483639
message.max.bytes INT 0..
metric.reporters LIST
min.insync.replicas INT 1..
num.io.threads INT 1..
num.network.threads INT 1..
num.recovery.threads.per.data.dir INT 1..
num.replica.fetchers INT
producer.id.expiration.ms INT 1..
remote.fetch.max.wait.ms INT 1..
remote.list.offsets.request.timeout.ms LONG 1..
remote.log.index.file.cache.total.size.bytes LONG 1..
remote.log.manager.copier.thread.pool.size INT 1..
remote.log.manager.copy.max.bytes.per.second LONG 1..
remote.log.manager.expiration.thread.pool.size INT 1..
remote.log.manager.fetch.max.bytes.per.second LONG 1..
remote.log.reader.threads INT 1..
replica.alter.log.dirs.io.max.bytes.per.second LONG 0..
transaction.partition.verification.enable BOOLEAN
unclean.leader.election.enable BOOLEAN
"""
"""The settings that a running Kafka accepts cluster-wide."""

ONE_BROKER = """
cordoned.log.dirs LIST
sasl.kerberos.kinit.cmd STRING
sasl.kerberos.min.time.before.relogin LONG
sasl.kerberos.principal.to.local.rules LIST
sasl.kerberos.service.name STRING
sasl.kerberos.ticket.renew.jitter DOUBLE
sasl.kerberos.ticket.renew.window.factor DOUBLE
sasl.login.refresh.buffer.seconds SHORT
sasl.login.refresh.min.period.seconds SHORT
sasl.login.refresh.window.factor DOUBLE
sasl.login.refresh.window.jitter DOUBLE
sasl.mechanism.inter.broker.protocol STRING
ssl.endpoint.identification.algorithm STRING
ssl.keymanager.algorithm STRING
ssl.protocol STRING
ssl.provider STRING
ssl.secure.random.implementation STRING
ssl.trustmanager.algorithm STRING
"""
"""The settings that a running Kafka accepts only per broker."""

AT_START = """
advertised.listeners STRING
auto.create.topics.enable BOOLEAN
auto.leader.rebalance.enable BOOLEAN
broker.id INT
broker.rack STRING
connections.max.idle.ms LONG
connections.max.reauth.ms LONG
controller.quota.window.num INT 1..
controller.quota.window.size.seconds INT 1..
default.replication.factor INT 1..
delete.topic.enable BOOLEAN
fetch.max.bytes INT
errors.deadletterqueue.auto.create.topics.enable BOOLEAN
errors.deadletterqueue.topic.name.prefix STRING
group.consumer.max.assignment.interval.ms INT 0..
group.consumer.min.assignment.interval.ms INT 0..
group.share.assignors LIST simple
group.share.max.assignment.interval.ms INT 0..
group.share.max.share.sessions INT
group.share.min.assignment.interval.ms INT 0..
group.streams.assignors LIST sticky
group.streams.max.assignment.interval.ms INT 0..
group.streams.min.assignment.interval.ms INT 0..
group.streams.rack.aware.assignment.tags LIST
group.share.delivery.count.limit INT 2..10
group.share.heartbeat.interval.ms INT 1..
group.share.max.delivery.count.limit INT 5..25
group.share.max.heartbeat.interval.ms INT 1..
group.share.max.partition.max.record.locks INT 2000..10000
group.share.max.record.lock.duration.ms INT 30000..3600000
group.share.max.session.timeout.ms INT 1..
group.share.max.size INT 1..1000
group.share.min.delivery.count.limit INT 2..5
group.share.min.heartbeat.interval.ms INT 1..
group.share.min.partition.max.record.locks INT 100..2000
group.share.min.record.lock.duration.ms INT 1000..30000
group.share.min.session.timeout.ms INT 1..
group.share.partition.max.record.locks INT 100..10000
group.share.record.lock.duration.ms INT 1000..3600000
group.share.session.timeout.ms INT 1..
group.streams.heartbeat.interval.ms INT 1..
group.streams.initial.rebalance.delay.ms INT 0..
group.streams.max.heartbeat.interval.ms INT 1..
group.streams.max.session.timeout.ms INT 1..
group.streams.max.size INT 1..
group.streams.max.standby.replicas INT 0..
group.streams.min.heartbeat.interval.ms INT 1..
group.streams.min.session.timeout.ms INT 1..
group.streams.num.standby.replicas INT 0..
group.streams.session.timeout.ms INT 1..
group.consumer.assignors LIST uniform|range,uniform
group.consumer.heartbeat.interval.ms INT 1..
group.consumer.max.heartbeat.interval.ms INT 1..
group.consumer.max.session.timeout.ms INT 1..
group.consumer.max.size INT 1..
group.consumer.migration.policy STRING bidirectional|UPGRADE|downgrade|disabled
group.consumer.min.heartbeat.interval.ms INT 1..
group.consumer.min.session.timeout.ms INT 1..
group.consumer.regex.refresh.interval.ms INT 10000..
group.consumer.session.timeout.ms INT 1..
group.coordinator.rebalance.protocols LIST
group.initial.rebalance.delay.ms INT
group.max.session.timeout.ms INT
group.max.size INT 1..
group.min.session.timeout.ms INT
leader.imbalance.check.interval.seconds LONG 1..
listeners STRING
listener.security.protocol.map STRING
controller.listener.names LIST
inter.broker.listener.name STRING
log.dirs STRING
log.flush.scheduler.interval.ms LONG
log.retention.check.interval.ms LONG 1..
log.retention.hours INT ..-1|1..
log.retention.minutes INT ..-1|1..
log.roll.hours INT 1..
log.roll.jitter.hours INT 0..
node.id INT
num.partitions INT 1..
offset.metadata.max.bytes INT
offsets.retention.check.interval.ms LONG 1..
offsets.retention.minutes INT 1..
offsets.topic.num.partitions INT 1..
offsets.topic.replication.factor SHORT 1..
process.roles LIST
quota.window.num INT 1..
quota.window.size.seconds INT 1..
socket.request.max.bytes INT
sasl.oauthbearer.allow.unverified.audience BOOLEAN
sasl.oauthbearer.allow.unverified.issuer BOOLEAN
sasl.oauthbearer.clock.skew.seconds INT
sasl.oauthbearer.expected.audience LIST
sasl.oauthbearer.expected.issuer STRING
sasl.oauthbearer.jwks.endpoint.refresh.ms LONG
sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms LONG
sasl.oauthbearer.jwks.endpoint.retry.backoff.ms LONG
sasl.oauthbearer.jwks.endpoint.url STRING https://idp.example/keys|http://127.0.0.1:80/keys|file:///etc/keys.json
sasl.oauthbearer.scope.claim.name STRING
sasl.oauthbearer.sub.claim.name STRING
ssl.principal.mapping.rules STRING DEFAULT
transaction.max.timeout.ms INT 1..
transaction.state.log.min.isr INT 1..
transaction.state.log.num.partitions INT 1..
transaction.state.log.replication.factor SHORT 1..
transactional.id.expiration.ms INT 1..
"""
"""The settings that Kafka reads only from its file and that Raylog knows. Those that Raylog only displays are listed to
check their type."""

RAYLOGS_OWN = {
    "allow.everyone.if.no.acl.found",  # these two belong to the authorizer
    "super.users",
    "leader.imbalance.per.broker.percentage",
    "raylog.audit.enable",
    "raylog.audit.required",
    "raylog.audit.retention.ms",
    "raylog.controller.standby.enable",
    "raylog.leader.idle.ms",
    "raylog.price.between.zones.gib",
    "raylog.price.reads.1000",
    "raylog.price.writes.1000",
    "raylog.producer.brokers",
    "raylog.scaling.nodes.max",
    "raylog.scaling.nodes.min",
    "raylog.zone.subnets",
}
BITS = {"SHORT": 16, "INT": 32, "LONG": 64}
WORDS = {"BOOLEAN": ["true", "FALSE"], "STRING": [""], "LIST": [""]}


def rows(*tables):
    for line in "".join(tables).split("\n"):
        if not line:
            continue
        name, kind, *values = line.split(" ")
        yield name, kind, values[0] if values else ""


def taken_and_refused(kind: str, values: str) -> tuple[list[str], list[str]]:
    """Return valid values (the ends of each range, and the words) and invalid ones (just outside those or the type)."""
    if kind not in {*BITS, "DOUBLE"}:
        refused = ["yes", ""] if kind == "BOOLEAN" else ["colour", "0:1:2"] if values else []
        return values.split("|") if values else WORDS[kind], refused
    step = 1 if kind in BITS else 0.5
    lowest, highest = _ends(kind)
    ranges = []
    for part in (values or "..").split("|"):
        least, dots, most = part.partition("..")
        first = _number(least, lowest)
        ranges.append((first, _number(most, highest) if dots else first))
    taken = {end for both in ranges for end in both}
    outside = {number for least, most in ranges for number in (least - step, most + step)}
    refused = {n for n in outside if not any(least <= n <= most for least, most in ranges)}
    return [str(n) for n in taken], [*(str(n) for n in refused), "many", "1_0", ""]


def _ends(kind: str) -> tuple[float, float]:
    if kind == "DOUBLE":
        return -1e300, 1e300
    return -(1 << BITS[kind] - 1), (1 << BITS[kind] - 1) - 1


def _number(text: str, default: float) -> float:
    return int(text) if text else default


@pytest.mark.long
@pytest.mark.parametrize(
    ("table", "name", "kind", "values"),
    [
        *((TOPIC_CONFIGS, *row) for row in rows(TOPICS)),
        *((BROKER_CONFIGS, *row) for row in rows(CLUSTER_WIDE, ONE_BROKER, AT_START)),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_a_setting_accepts_the_same_values_as_in_kafka(table, name: str, kind: str, values: str) -> None:
    key = table[name]
    assert key.type is ConfigType[kind]
    taken, refused = taken_and_refused(kind, values)
    for text in taken:
        key.parse(text)
    for text in refused:
        with pytest.raises(InvalidError, match=f"^Invalid value {re.escape(text)} for configuration {name}: .+\\.$"):
            key.parse(text)


def test_no_setting_is_left_out() -> None:
    assert {name for name, *_ in rows(TOPICS)} == {name for name in TOPIC_CONFIGS if not name.startswith("raylog.")}
    assert {name for name, *_ in rows(CLUSTER_WIDE, ONE_BROKER, AT_START)} == BROKER_CONFIGS.keys() - RAYLOGS_OWN


@pytest.mark.parametrize("name", [name for name, *_ in rows(CLUSTER_WIDE, ONE_BROKER)])
def test_kafkas_dynamic_settings_can_be_altered(name: str) -> None:
    value = BROKER_CONFIGS[name].default or "1"
    assert altered({}, [ConfigChange(key=name, op=0, value=value)]) == {name: value}


def test_kafkas_per_broker_settings_are_marked_as_such() -> None:
    assert [name for name, key in BROKER_CONFIGS.items() if key.of_one_broker] == [
        name for name, *_ in rows(ONE_BROKER)
    ]
    assert known("listener.name.external.gssapi.sasl.kerberos.kinit.cmd").of_one_broker


def test_the_error_for_a_listener_prefixed_setting_gives_its_name_in_raylog() -> None:
    name = "listener.name.sasl_ssl.oauthbearer.sasl.oauthbearer.expected.audience"
    with pytest.raises(InvalidError, match=r"set sasl\.oauthbearer\.expected\.audience"):
        validate({name: "raylog"}, at_start=True)


@pytest.mark.parametrize("name", ["max.connections", "max.connection.creation.rate", "num.network.threads"])
def test_per_listener_limits_are_known_and_validated(name: str) -> None:
    of_listener = f"listener.name.external.{name}"
    assert known(of_listener).type is ConfigType.INT
    with pytest.raises(InvalidError, match=f"{of_listener}: Value must be at least"):
        validate({of_listener: "-1"})


@pytest.mark.parametrize(
    "name",
    [
        "ssl.keystore.password",
        "listener.name.external.ssl.keystore.location",
        "listener.name.external.scram-sha-256.sasl.jaas.config",
        "sasl.enabled.mechanisms",
        "listener.security.protocol.map",
        "principal.builder.class",
    ],
)
def test_clients_cannot_alter_connection_security_settings(name: str) -> None:
    with pytest.raises(InvalidError, match=r"tls_certificate|configuration file") as refusal:
        validate({name: "a secret"})
    assert "a secret" not in str(refusal.value)
    assert altered({}, [ConfigChange(key=name, op=1, value=None)]) == {}
