"""Lists groups of all types, with their members and offsets, on any Kafka cluster.

librdkafka lists only consumer groups, so this module sends ListGroups itself. Only the member descriptions and share
group offsets need type-specific code.
"""

import re
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import Future
from dataclasses import dataclass
from typing import Any, Final

from raylog.client.cluster import Cluster, or_raise, raise_first, retry_transient
from raylog.client.connection import ask, ask_all, newest_version, request_of
from raylog.client.lag import lags_of, total
from raylog.client.offsets import Partition, Position
from raylog.model.config import HostPort
from raylog.model.errors import InvalidError, RaylogError

SHARE: Final = "share"
_LIST: Final = 16
_LIST_VERSION_MAX: Final = 5
_GROUPS_PER_BATCH: Final = 500
_DESCRIBE: Final = {"consumer": (69, 0), SHARE: (77, 1), "streams": (89, 0)}
"""The API and version that describes a kind of group. Classic groups are left to librdkafka."""
_FIND: Final = 10
_FIND_VERSION: Final = 4
_SHARE_OFFSETS: Final = 90
_ALTER_SHARE_OFFSETS: Final = 91
_SHARE_LAGS: Final = 1
"""The first version of DescribeShareGroupOffsets that reports lag."""
_OWN_NAMES: Final = {"PreparingRebalance": "preparing_rebalancing", "CompletingRebalance": "completing_rebalancing"}

Positions = dict[Partition, Position]


@dataclass(frozen=True, slots=True, kw_only=True)
class Group:
    name: str
    kind: str = "unknown"
    """The group type: classic, consumer, share or streams. Kafka before 3.8 does not report it."""
    state: str = "unknown"


@dataclass(frozen=True, slots=True, kw_only=True)
class GroupListing:
    groups: list[Group]
    """The groups of the coordinators that responded, sorted by name."""
    errors: list[RaylogError]
    """The error of each broker whose list is incomplete."""
    brokers: int

    def require_any_broker(self) -> None:
        """Raise an error unless at least one broker has listed all its groups."""
        if len(self.errors) == self.brokers:
            raise_first(self.errors)


def group_listing(cluster: Cluster) -> GroupListing:
    """List the groups that the user is authorised to see, even if some coordinators stay unavailable."""
    brokers = {broker.bootstrap: broker for broker in cluster.each_broker(cluster.metadata())}
    found: dict[str, Group] = {}

    def ask_broker(address: str) -> RaylogError | None:
        try:
            response = ask(brokers[address], _LIST, newest_version(cluster, address, _LIST, _LIST_VERSION_MAX))
        except RaylogError as error:
            return error
        found.update({group.name: group for group in map(_listed, response.groups)})
        return response_error(cluster, response, "The list of groups is incomplete") if response.error_code else None

    outcomes = retry_transient(lambda left: {each: ask_broker(each) for each in left}, brokers, cluster.timeout_s)
    errors = [error for error in outcomes.values() if error is not None]
    return GroupListing(groups=[found[name] for name in sorted(found)], errors=errors, brokers=len(brokers))


def all_groups(cluster: Cluster) -> list[Group]:
    """Return the groups that the user is authorised to see, sorted by name."""
    listing = group_listing(cluster)
    listing.require_any_broker()
    return listing.groups


def _listed(group: Any) -> Group:
    state, kind = getattr(group, "group_state", ""), getattr(group, "group_type", "")
    return Group(name=str(group.group_id), kind=kind.lower() or "unknown", state=_state(state))


def _state(text: str) -> str:
    """Convert a group state to the CLI's spelling, such as ``Stable`` to ``stable``."""
    return _OWN_NAMES.get(text) or re.sub(r"(?<=[a-z])(?=[A-Z])", "_", text).lower() or "unknown"


# Offsets


def readable_positions(cluster: Cluster, groups: Sequence[Group]) -> dict[str, Positions]:
    """Return each group's committed offsets by partition, or its start offsets if it is a share group. Groups whose
    offsets cannot be read are omitted."""
    return {name: own for name, own in _positions(cluster, groups).items() if not isinstance(own, RaylogError)}


def positions_of(cluster: Cluster, group: Group) -> Positions:
    return or_raise(_positions(cluster, [group])[group.name])


def _positions(cluster: Cluster, groups: Sequence[Group]) -> dict[str, Positions | RaylogError]:
    """Return each group's committed offsets by partition (start offsets for a share group), or the error that prevented
    reading them."""
    from confluent_kafka import ConsumerGroupTopicPartitions, KafkaException

    def request(name: str) -> Future[Any]:
        """Request one group's committed offsets, because librdkafka accepts only one group per call.

        An invalid group name produces a failed future instead of an exception, so that other groups are unaffected.
        """
        try:
            asked = [ConsumerGroupTopicPartitions(name)]
            return cluster.admin.list_consumer_group_offsets(asked, request_timeout=cluster.attempt_s)[name]
        except (KafkaException, ValueError, TypeError) as error:
            refused: Future[Any] = Future()
            refused.set_exception(error)
            return refused

    found = share_positions(cluster, [group.name for group in groups if group.kind == SHARE])
    left = [group.name for group in groups if group.kind != SHARE]
    while left:
        some, left = left[:_GROUPS_PER_BATCH], left[_GROUPS_PER_BATCH:]
        responses = cluster.request_each(
            lambda names: {name: request(name) for name in names}, some, "Group '{}'".format
        )
        found |= {name: own if isinstance(own, RaylogError) else _committed(own) for name, own in responses.items()}
    return found


def _committed(response: Any) -> Positions:
    return {(at.topic, at.partition): Position(at.offset) for at in response.topic_partitions if at.offset >= 0}


# Members


def _members(cluster: Cluster, group: Group) -> dict[str, Any]:
    """Return a group's state, coordinator, assignor and members. Raises InvalidError or RetryError."""
    if group.kind not in _DESCRIBE:
        return _classic_members(cluster, group.name)
    coordinator = ""

    def request(broker: str, names: list[str]) -> Any:
        nonlocal coordinator
        coordinator = broker
        return request_of(*_DESCRIBE[group.kind], group_ids=names, include_authorized_operations=False)

    found = or_raise(ask_coordinators(cluster, [group.name], request)[group.name])
    return {
        "state": _state(found.group_state),
        "coordinator": coordinator,
        "assignor": getattr(found, "assignor_name", None) or None,
        "members": [
            _member(one, getattr(one, "instance_id", None), one.client_host, sorted(_assigned(found, one)))
            for one in found.members
        ],
    }


def _classic_members(cluster: Cluster, name: str) -> dict[str, Any]:
    found = cluster.request_one(
        lambda: cluster.admin.describe_consumer_groups([name], request_timeout=cluster.attempt_s)[name],
        f"Group '{name}'",
    )
    members = []
    for one in found.members:
        places = [(place.topic, place.partition) for place in one.assignment.topic_partitions]
        members.append(_member(one, one.group_instance_id, one.host, places))
    return {
        "state": found.state.name.lower(),
        "coordinator": None if found.coordinator is None else f"{found.coordinator.host}:{found.coordinator.port}",
        "assignor": found.partition_assignor or None,
        "members": members,
    }


def _member(one: Any, instance: str | None, host: str, places: Iterable[Partition]) -> dict[str, Any]:
    partitions = [{"topic": topic, "partition": number} for topic, number in places]
    return {"id": one.member_id, "instance": instance, "client": one.client_id, "host": host, "partitions": partitions}


def _assigned(group: Any, member: Any) -> Iterator[Partition]:
    """Yield a member's assigned partitions. In a streams group, these are the inputs of its active tasks."""
    if not hasattr(member.assignment, "active_tasks"):
        for topic in member.assignment.topic_partitions:
            yield from ((str(topic.topic_name), int(number)) for number in topic.partitions)
        return
    topics = {
        part.subtopology_id: [*part.source_topics, *(each.name for each in part.repartition_source_topics)]
        for part in (group.topology and group.topology.subtopologies) or ()
    }
    for task in member.assignment.active_tasks:
        for topic in topics.get(task.subtopology_id, ()):
            yield from ((str(topic), int(number)) for number in task.partitions)


# Views for the CLI and the console


def rows_of(cluster: Cluster, groups: Sequence[Group] | None = None) -> list[dict[str, Any]]:
    """Return a summary row for each of these groups, or of all: its state, protocol and total lag."""
    found = all_groups(cluster) if groups is None else groups
    lags = lags_of(cluster, readable_positions(cluster, found))
    rows = []
    for group in found:
        lag = total(lags.get(group.name, {}).values())
        row = {"group": group.name, "state": group.state, "protocol": group.kind}
        rows.append({**row, "lag": lag.records, "lag_seconds": lag.seconds})
    return rows


def by_name(cluster: Cluster, *wanted: str) -> dict[str, Group]:
    """Return the groups by name. If the ``wanted`` ones are among them, other coordinators may be unavailable."""
    listing = group_listing(cluster)
    found = {group.name: group for group in listing.groups}
    if not (wanted and found.keys() >= set(wanted)):
        listing.require_any_broker()
    return found


def description(cluster: Cluster, group: Group) -> dict[str, Any]:
    """Return a group's members and offsets. Raises InvalidError if there is no such group."""
    members = _members(cluster, group)
    own = positions_of(cluster, group)
    if members["state"] == "dead" and not own:
        raise no_group(group.name)
    lags = lags_of(cluster, {group.name: own})[group.name]
    return {
        "group": group.name,
        "protocol": group.kind,
        **members,
        "offsets": [
            {
                "topic": place[0],
                "partition": place[1],
                "committed": position.offset,
                "end": lags[place].end,
                "lag": lags[place].records,
                "lag_seconds": lags[place].seconds,
            }
            for place, position in sorted(own.items())
        ],
    }


def delete_groups(cluster: Cluster, names: Iterable[str]) -> None:
    responses = cluster.request_each(
        lambda left: cluster.admin.delete_consumer_groups(left, request_timeout=cluster.timeout_s),
        names,
        lambda name: f"Group '{name}'",
    )
    raise_first(responses.values())


def no_group(name: str) -> InvalidError:
    return InvalidError(f"There is no group '{name}', or you are not authorised to see it: see 'raylog groups list'.")


# Requests to coordinators


def ask_coordinators(
    cluster: Cluster, groups: Iterable[str], request: Callable[[str, list[str]], Any], *, batch_size: int = 1
) -> dict[str, Any]:
    """Send a request to each group's coordinator, and return the response or RaylogError for each group.

    ``request`` builds the request from a coordinator's address and up to ``batch_size`` group ids. Requests are retried
    while a coordinator is loading or moving.
    """

    def ask_once(left: list[str]) -> dict[str, Any]:
        found: dict[str, Any] = {}
        by_broker: defaultdict[str, list[str]] = defaultdict(list)
        for place in ask(cluster, _FIND, _FIND_VERSION, coordinator_keys=left).coordinators:
            if place.error_code:
                found[str(place.key)] = response_error(cluster, place, f"Group '{place.key}'")
            else:
                by_broker[str(HostPort(host=place.host, port=place.port))].append(str(place.key))
        for broker, own in by_broker.items():
            for first in range(0, len(own), batch_size):
                some = own[first : first + batch_size]
                try:
                    found |= _ask_about(cluster, broker, some, request(broker, some))
                except RaylogError as error:
                    found |= dict.fromkeys(some, error)
        return found

    return retry_transient(ask_once, groups, cluster.timeout_s)


def _ask_about(cluster: Cluster, broker: str, groups: list[str], request: Any) -> dict[str, Any]:
    """Send a request to one coordinator, and return the response or RaylogError for each group. A response without
    per-group entries applies to the single requested group."""
    (response,) = ask_all(cluster, broker, [request])
    by_group = (
        {str(own.group_id): own for own in response.groups} if hasattr(response, "groups") else {groups[0]: response}
    )
    return {
        group: response_error(cluster, own, f"Group '{group}'") if own.error_code else own
        for group, own in by_group.items()
    }


def response_error(cluster: Cluster, response: Any, what: str) -> RaylogError:
    """Convert a response's error code and message into a RaylogError."""
    from confluent_kafka import KafkaError

    code = response.error_code.value
    return cluster.translate_error(
        KafkaError(code, getattr(response, "error_message", None) or KafkaError(code).str()), what
    )


def share_positions(cluster: Cluster, names: Iterable[str]) -> dict[str, Positions | RaylogError]:
    """Return each share group's start offsets by partition, or the error that prevented reading them."""

    def request(broker: str, some: list[str]) -> Any:
        version = newest_version(cluster, broker, _SHARE_OFFSETS, _SHARE_LAGS)
        return request_of(_SHARE_OFFSETS, version, groups=[{"group_id": name, "topics": None} for name in some])

    responses = ask_coordinators(cluster, names, request, batch_size=_GROUPS_PER_BATCH)
    return {name: own if isinstance(own, RaylogError) else _unfinished(own) for name, own in responses.items()}


def _unfinished(response: Any) -> Positions:
    return {
        (str(topic.topic_name), int(part.partition_index)): Position(int(part.start_offset), getattr(part, "lag", -1))
        for topic in response.topics
        for part in topic.partitions
        if part.start_offset >= 0
    }


def move_share_group(cluster: Cluster, name: str, targets: Mapping[Partition, int]) -> None:
    """Set a share group's start offsets. Raises InvalidError or RetryError."""
    parts: defaultdict[str, list[Any]] = defaultdict(list)
    for (topic, number), offset in sorted(targets.items()):
        parts[topic].append({"partition_index": number, "start_offset": offset})
    topics = [{"topic_name": topic, "partitions": own} for topic, own in parts.items()]
    request = request_of(_ALTER_SHARE_OFFSETS, 0, group_id=name, topics=topics)
    for topic in or_raise(ask_coordinators(cluster, [name], lambda _, __: request)[name]).responses:
        for part in topic.partitions:
            if part.error_code:
                raise response_error(cluster, part, f"Group '{name}', {topic.topic_name}-{part.partition_index}")
