"""The API of the topic pages: the topic list, and each topic's partitions, consumer groups and settings."""

from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any, Final

from confluent_kafka import TopicCollection

from raylog.client.balance_text import explain_placement
from raylog.client.connection import describe_resource, raise_refusal
from raylog.client.controller import balance_of
from raylog.client.groups import Positions, all_groups, readable_positions
from raylog.client.lag import lags_of, total
from raylog.client.offsets import begin_and_end
from raylog.client.topics import (
    add_partitions,
    alter_settings,
    create_topics,
    delete_topics,
    empty_topic,
    is_override,
    settings_of,
)
from raylog.console.access import is_denied
from raylog.console.api.cost import NO_SIZES, costs_of_topics, sizes_of
from raylog.console.record_counts import RecordCounter
from raylog.console.registry import ApiRequest, Page, handles
from raylog.model.errors import InvalidError, RetryError
from raylog.model.text.quantities import has_unit, plain_setting

PAGE = Page(name="topics", title="Topics", order=20)

_INTERNAL: Final = "__"
_TOPIC: Final = 2
_DYNAMIC_TOPIC_CONFIG: Final = 1
"""Kafka's config source for a topic-level override (DYNAMIC_TOPIC_CONFIG)."""
_GROUPS_S: Final = 5.0
_TOPIC_S: Final = 1.0
_RECOUNT_S: Final = 60.0
_NO_TIME_LIMIT: Final = "-1"


@handles("GET", "/topics")
def topics(request: ApiRequest) -> Any:
    """Return one page of topics and the total count. With ``quick``, include only names and partition counts."""
    metadata = request.metadata
    is_quick = request.query.get("quick") == "true"
    sizes = NO_SIZES if is_quick else sizes_of(request)
    costs = {} if is_quick else costs_of_topics(request)
    search = request.query.get("search", "").lower()
    shows_all = request.query.get("internal") == "true"
    names = [
        name for name in metadata.topics if search in name.lower() and (shows_all or not name.startswith(_INTERNAL))
    ]
    orders: dict[str, Callable[[str], Any]] = {
        "name": str.lower,
        "partitions": lambda name: len(metadata.topics[name].partitions),
        "size": lambda name: sizes.topics.get(name, 0),
        "growth": lambda name: sizes.growth.get(name, 0.0),
        "cost": lambda name: costs.get(name, 0.0),
    }
    names.sort()
    request.sort(names, orders, "name")
    page = request.page(names)
    overrides = {} if is_quick else _visible_overrides(request, page["rows"])
    page["rows"] = [
        {
            "name": name,
            "partitions": len(metadata.topics[name].partitions),
            "size": sizes.topics.get(name),
            "growth": sizes.growth.get(name),
            "cost": costs.get(name),
            "settings": overrides.get(name, {}),
        }
        for name in page["rows"]
    ]
    return page


def _visible_overrides(request: ApiRequest, names: Sequence[str]) -> dict[str, dict[str, str | None]]:
    """Return the topics' own settings. Topics on which the user lacks DescribeConfigs are omitted."""
    try:
        known = settings_of(request.cluster, names, only_known=True)
    except InvalidError as error:
        if not is_denied(error):
            raise
        return {}
    return {name: {one.name: one.value for one in its.values() if is_override(one)} for name, its in known.items()}


@handles("POST", "/topics")
def create(request: ApiRequest) -> Any:
    """Create a topic. If ``partitions`` or ``retention`` is omitted, the cluster's default applies."""
    name, partitions, settings = request.text("name"), request.body.get("partitions"), request.body.get("settings", {})
    if partitions is not None and (not isinstance(partitions, int) or partitions < 1):
        raise InvalidError(f"Invalid partition count '{partitions}': use an integer of at least 1.")
    if not isinstance(settings, dict):
        raise InvalidError("'settings' must be a JSON object.")
    if retention := str(request.body.get("retention") or ""):
        if retention != _NO_TIME_LIMIT and not has_unit(retention):  # 7 would mean 7 ms
            raise InvalidError(f"The retention '{retention}' needs a unit: write 12h or 7d, or -1 for no time limit.")
        settings = {**settings, "retention.ms": retention}
    texts = {str(key): plain_setting(str(key), str(value)) for key, value in settings.items()}
    create_topics(request.cluster, [name], partitions=partitions, settings=texts)
    request.cache.invalidate("metadata")
    return {"name": name}


@handles("GET", "/topics/{topic}")
def topic(request: ApiRequest) -> Any:
    name = request.names["topic"]
    described = request.cache.get(f"topic {name}", _TOPIC_S, lambda _: _described(request, name))
    sizes = sizes_of(request)
    for row in described["partitions"]:
        row["size"] = sizes.partitions.get((name, row["partition"]))
    return {
        **described,
        "size": sizes.topics.get(name),
        "growth": sizes.growth.get(name),
        "cost": costs_of_topics(request).get(name),
    }


def _described(request: ApiRequest, name: str) -> dict[str, Any]:
    """Describe a topic, which needs only the Describe permission. Without DescribeConfigs, ``configs`` is None."""
    cluster = request.cluster
    cluster.metadata(name)
    found = cluster.request_one(
        lambda: cluster.admin.describe_topics(TopicCollection([name]), request_timeout=cluster.timeout_s)[name],
        f"Topic '{name}'",
    )
    leaders = {part.id: None if part.leader is None else part.leader.id for part in found.partitions}
    led = [(name, number) for number, leader in leaders.items() if leader is not None]
    bounds = {number: ends for (_, number), ends in begin_and_end(cluster, led, only_known=True).items()}
    counter: RecordCounter = request.cache.get(
        f"counter {name} {found.topic_id}", _RECOUNT_S, lambda _: RecordCounter()
    )
    counts = counter.count(cluster, name, bounds)
    rows = []
    for number, leader in sorted(leaders.items()):
        begin, end = bounds.get(number, (None, None))
        records, is_exact = counts.get(number, (None, False))
        rows.append(
            {
                "partition": number,
                "leader": leader,
                "begin": begin,
                "end": end,
                "records": records,
                "is_exact": is_exact,
            }
        )
    return {"name": name, "configs": _visible_overrides(request, [name]).get(name), "partitions": rows}


@handles("GET", "/topics/{topic}/partitions/{partition}/reason")
def reason(request: ApiRequest) -> Any:
    """Explain why a partition is assigned to its current leader process."""
    return {
        "reason": explain_placement(
            balance_of(request.cluster, f"{request.names['topic']}:{request.names['partition']}")
        )
    }


@handles("GET", "/topics/{topic}/wal")
def wal(request: ApiRequest) -> Any:
    """Return the WAL class that the topic uses, or None if it is unknown.

    The settings do not tell: without ``raylog.wal``, a topic keeps the class that was the default at its creation.
    """
    placement = None
    with suppress(InvalidError, RetryError):  # the user is not authorised, or the controller is unavailable
        placement = balance_of(request.cluster, f"{request.names['topic']}:0")["explanation"]
    return {"wal": None if placement is None else placement["wal"]}


@handles("GET", "/topics/{topic}/groups")
def groups(request: ApiRequest) -> Any:
    """Return the groups that have committed offsets in the topic, with their lags there."""
    name = request.names["topic"]
    states, positions = request.cache.get("groups", _GROUPS_S, lambda _: _committed(request))
    own = {group: {place: at for place, at in its.items() if place[0] == name} for group, its in positions.items()}
    lags = lags_of(request.cluster, {group: its for group, its in own.items() if its})
    totals = {group: total(its.values()) for group, its in lags.items()}
    return [
        {"group": group, "state": states[group], "records": lag.records or 0, "seconds": lag.seconds}
        for group, lag in totals.items()
    ]


def _committed(request: ApiRequest) -> tuple[dict[str, str], dict[str, Positions]]:
    known = all_groups(request.cluster)
    return {group.name: group.state for group in known}, readable_positions(request.cluster, known)


@handles("GET", "/topics/{topic}/settings")
def settings(request: ApiRequest) -> Any:
    """Return all of a topic's settings with their documentation."""
    result = describe_resource(request.cluster, _TOPIC, request.names["topic"], with_texts=True)
    raise_refusal(result, InvalidError, "Cannot describe the topic's settings")
    return [
        {
            "name": entry.name,
            "value": entry.value,
            "is_own": entry.config_source == _DYNAMIC_TOPIC_CONFIG,
            "is_fixed": bool(entry.read_only),
            "text": entry.documentation,
        }
        for entry in sorted(result.configs, key=lambda entry: str(entry.name))
    ]


@handles("POST", "/topics/{topic}/settings")
def alter(request: ApiRequest) -> Any:
    """Change a topic setting, or reset it to its default if no value is given."""
    name, value = request.text("name"), request.body.get("value")
    wanted, unset = ({}, [name]) if value is None else ({name: plain_setting(name, str(value))}, [])
    alter_settings(request.cluster, request.names["topic"], wanted, unset)
    request.cache.invalidate(f"topic {request.names['topic']}")
    return {"name": name}


@handles("POST", "/topics/{topic}/partitions")
def enlarge(request: ApiRequest) -> Any:
    count = request.body.get("count")
    if not isinstance(count, int):
        raise InvalidError("Specify the topic's new partition count as an integer.")
    add_partitions(request.cluster, request.names["topic"], count)
    request.cache.invalidate(f"topic {request.names['topic']}", "metadata")
    return {"partitions": count}


@handles("DELETE", "/topics/{topic}/records")
def empty(request: ApiRequest) -> Any:
    """Delete all of a topic's records, and return each partition's new start offset."""
    name = request.names["topic"]
    starts = empty_topic(request.cluster, name)
    request.cache.invalidate(f"topic {name}")
    return {"partitions": [{"partition": number, "begin": begin} for number, begin in starts.items()]}


@handles("DELETE", "/topics/{topic}")
def delete(request: ApiRequest) -> Any:
    delete_topics(request.cluster, [request.names["topic"]])
    request.cache.invalidate(f"topic {request.names['topic']}", "metadata")
    return {"name": request.names["topic"]}
