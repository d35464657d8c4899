"""Creates, describes, configures, empties and deletes topics on any Kafka cluster."""

from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from raylog.client.cluster import Cluster, raise_first
from raylog.client.offsets import begin_and_end
from raylog.model.errors import InvalidError, RaylogError, RetryError
from raylog.model.links import LINK
from raylog.model.standby import PRIMARY_LINK

if TYPE_CHECKING:
    from confluent_kafka.admin import ConfigEntry


def create_topics(
    cluster: Cluster,
    names: Sequence[str],
    *,
    partitions: int | None,
    replication_factor: int | None = None,
    settings: Mapping[str, str],
    if_not_exists: bool = False,
) -> list[str]:
    """Create topics, and return the names of those that were newly created. Raises the first error."""
    from confluent_kafka import KafkaError, KafkaException
    from confluent_kafka.admin import NewTopic

    admin = cluster.new_admin()
    with cluster.errors():
        wanted = [
            NewTopic(
                name,
                num_partitions=-1 if partitions is None else partitions,
                replication_factor=-1 if replication_factor is None else replication_factor,
                config=dict(settings),
            )
            for name in names
        ]
        futures = admin.create_topics(wanted, operation_timeout=cluster.timeout_s, request_timeout=cluster.timeout_s)
    created = []
    for name, future in futures.items():
        try:
            future.result(cluster.timeout_s + 5)
            created.append(name)
        except KafkaException as error:
            if not if_not_exists or error.args[0].code() != KafkaError.TOPIC_ALREADY_EXISTS:
                raise cluster.translate_error(error.args[0], f"Topic '{name}'") from error
    return created


def delete_topics(cluster: Cluster, names: Iterable[str]) -> None:
    admin = cluster.new_admin()
    responses = cluster.request_each(
        lambda left: admin.delete_topics(left, operation_timeout=cluster.timeout_s, request_timeout=cluster.timeout_s),
        names,
        lambda name: f"Topic '{name}'",
    )
    raise_first(responses.values())


def empty_topic(cluster: Cluster, name: str) -> dict[int, int]:
    """Delete all of a topic's records, and return each partition's new start offset. The topic keeps its settings, and
    new records continue from those offsets.

    Raises InvalidError or RetryError. Some partitions may be empty after a RetryError.
    """
    from confluent_kafka import OFFSET_END, KafkaException, TopicPartition

    numbers = sorted(cluster.metadata(name).topics[name].partitions)
    responses = cluster.request_each(
        lambda left: cluster.admin.delete_records(
            left, operation_timeout=cluster.timeout_s, request_timeout=cluster.timeout_s
        ),
        [TopicPartition(name, number, OFFSET_END) for number in numbers],
        lambda _: f"Topic '{name}'",
        needs_leaders=True,
    )
    starts = {}
    for place, response in responses.items():
        if isinstance(response, RaylogError):
            cause = response.__cause__
            if isinstance(cause, KafkaException) and (why := _why_not_emptied(cluster, name, cause.args[0].name())):
                raise InvalidError(f"The topic '{name}' cannot be emptied, because {why}.") from cause
            raise response
        if response.low_watermark < 0:  # librdkafka may report no error for a broker that did not respond
            raise RetryError(f"The leader of partition {name}-{place.partition} did not respond: run 'raylog doctor'.")
        starts[place.partition] = response.low_watermark
    return starts


def _why_not_emptied(cluster: Cluster, name: str, error_name: str) -> str | None:
    """Return the reason for a refusal of DeleteRecords, if it is known. The response carries only the error code."""
    if error_name == "TOPIC_EXCEPTION":
        return "it is internal and protected: only the cluster itself removes its records"
    if error_name != "POLICY_VIOLATION":
        return None
    with suppress(RaylogError):  # the user may not be authorised to describe the settings
        settings = {key: entry.value or "" for key, entry in settings_of(cluster, [name])[name].items()}
        if settings.get(LINK) == PRIMARY_LINK:
            return "this cluster is a read-only standby: empty the topic in the primary cluster"
        if "delete" not in settings["cleanup.policy"]:
            return "it is compacted: set its cleanup.policy to compact,delete first"
    return None


def add_partitions(cluster: Cluster, name: str, count: int) -> None:
    """Raise the number of a topic's partitions to ``count``."""
    from confluent_kafka.admin import NewPartitions

    now = len(cluster.metadata(name).topics[name].partitions)
    if count <= now:
        raise InvalidError(
            f"The topic '{name}' has {now} partitions, and partitions cannot be removed: give a higher number."
        )
    admin, wanted = cluster.new_admin(), [NewPartitions(name, count)]
    cluster.request_one(
        lambda: admin.create_partitions(wanted, request_timeout=cluster.timeout_s)[name], f"Topic '{name}'"
    )


def describe_topic(cluster: Cluster, name: str) -> dict[str, Any]:
    from confluent_kafka import TopicCollection

    cluster.metadata(name)
    topic = cluster.request_one(
        lambda: cluster.admin.describe_topics(TopicCollection([name]), request_timeout=cluster.timeout_s)[name],
        f"Topic '{name}'",
    )
    led = [(name, partition.id) for partition in topic.partitions if partition.leader is not None]
    offsets = begin_and_end(cluster, led, only_known=True)
    rows = []
    for partition in sorted(topic.partitions, key=lambda partition: int(partition.id)):
        begin, end = offsets.get((name, partition.id), (None, None))
        rows.append(
            {
                "partition": partition.id,
                "leader": None if partition.leader is None else partition.leader.id,
                "begin": begin,
                "end": end,
                "records": None if begin is None or end is None else end - begin,
            }
        )
    return {
        "name": name,
        "id": None if topic.topic_id is None else str(topic.topic_id),
        "internal": bool(topic.is_internal),
        "configs": overrides_of(cluster, [name])[name],
        "partitions": rows,
    }


def alter_settings(cluster: Cluster, name: str, wanted: Mapping[str, str], unset: Iterable[str]) -> None:
    from confluent_kafka.admin import AlterConfigOpType, ConfigEntry, ConfigResource

    entries = [
        *(ConfigEntry(key, value, incremental_operation=AlterConfigOpType.SET) for key, value in wanted.items()),
        *(ConfigEntry(key, None, incremental_operation=AlterConfigOpType.DELETE) for key in unset),
    ]
    resource = ConfigResource(ConfigResource.Type.TOPIC, name, incremental_configs=entries)
    cluster.request_one(
        lambda: cluster.admin.incremental_alter_configs([resource], request_timeout=cluster.timeout_s)[resource],
        f"Topic '{name}'",
    )


def settings_of(
    cluster: Cluster, names: Iterable[str], *, of_brokers: bool = False, only_known: bool = False
) -> dict[str, dict[str, ConfigEntry]]:
    """Return all settings, including defaults, of each topic in ``names``. With ``of_brokers``, ``names`` holds broker
    ids instead.

    If some topics or brokers cannot be described, the first error is raised. With ``only_known``, they are omitted
    instead, and the error is raised only if all of them fail.
    """
    from confluent_kafka.admin import ConfigResource

    kind, what = (ConfigResource.Type.BROKER, "Broker") if of_brokers else (ConfigResource.Type.TOPIC, "Topic")
    responses = cluster.request_each(
        lambda left: cluster.admin.describe_configs(left, request_timeout=cluster.timeout_s),
        [ConfigResource(kind, name) for name in names],
        lambda resource: f"{what} '{resource.name}'",
    )
    known = {str(each.name): found for each, found in responses.items() if not isinstance(found, RaylogError)}
    if not (only_known and known):
        raise_first(responses.values())
    return known


def overrides_of(cluster: Cluster, names: Iterable[str]) -> dict[str, dict[str, str | None]]:
    """Return each topic's own settings, without defaults."""
    return {
        name: {entry.name: entry.value for entry in entries.values() if is_override(entry)}
        for name, entries in settings_of(cluster, names).items()
    }


def is_override(entry: ConfigEntry) -> bool:
    from confluent_kafka.admin import ConfigSource

    # The client returns a member of the enumeration or its number, depending on the client's version.
    return bool(getattr(entry.source, "value", entry.source) == ConfigSource.DYNAMIC_TOPIC_CONFIG.value)
