"""Pure functions that build the report for ``raylog link status``. They also find what prevents a topic's promotion,
its failback, or its replication back to the source cluster (``--keep-source``).

Each such problem is described in a message that tells the user how to fix it.
"""

from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Final

from raylog.controller.links.copies import Copies
from raylog.controller.links.source_poller import SourcePoller
from raylog.controller.links.standby import Standby
from raylog.controller.metadata.entities import TopicState
from raylog.controller.metadata.state import MetadataState
from raylog.model.ids import TopicPartition
from raylog.model.links import Copied, Link, LinkedGroup
from raylog.model.settings.topic_config import effective
from raylog.model.text.urls import redact

_CLOSE_MS: Final = 2_000
"""A replication lag up to this value clears quickly once producers are paused."""
_NAMES_SHOWN: Final = 5


def obstacles(
    reports: Sequence[Copied | None],
    *,
    now_ms: int,
    quiet_ms: int,
    transactional_ids: Mapping[int, str],
    is_in_source: bool,
    groups: Sequence[LinkedGroup] = (),
) -> list[str]:
    """Return one message for each problem that prevents promoting a linked topic now, such as replication lag or
    clients that still use the source cluster. Empty if there are none.

    ``reports`` holds each partition's latest replication report, and ``transactional_ids`` is keyed by producer id.
    ``groups`` lists the groups that use the topic and have members in the source cluster.
    """
    if not is_in_source:
        return [
            "The source has deleted the topic or hides it from the link's user: delete it here as well, or keep it "
            "with --force."
        ]
    if reasons := unknown_lag_reasons(reports, "the copy"):
        return reasons
    known = _known(reports)
    found = _lacking(known, "{} records are still to be copied: wait for them.")
    outside_ms = max(each.outside_ms for each in known)
    if outside_ms >= 0 and now_ms - outside_ms < quiet_ms:
        who = _producers({producer for each in known for producer in each.outside_producers}, transactional_ids)
        ago_s = max(0, now_ms - outside_ms) // 1000
        found.append(f"{who} wrote directly to the source {ago_s} s ago: connect them to this cluster.")
    for group in groups[:_NAMES_SHOWN]:
        members = ", ".join(dict.fromkeys(group.outsiders[:_NAMES_SHOWN]))
        found.append(
            f"Group '{group.group_id}' has consumers that are connected directly to the source, where they would "
            f"receive no new records: connect {members} to this cluster."
        )
    return found


def failback_obstacles(reports: Sequence[Copied | None]) -> list[str]:
    """Return messages that explain why a promoted topic cannot fail back now: the source cluster lags too far behind,
    or its lag is unknown. Empty if the topic can fail back. ``reports`` holds each partition's latest replication
    report."""
    return unknown_lag_reasons(reports, "the source") or _lacking(
        _known(reports), "The source still lacks {} records: wait for them."
    )


def _lacking(known: Sequence[Copied], sentence: str) -> list[str]:
    """Check whether a topic's replication lag is too large for a promotion or failback. Returns a list with one message
    if so, otherwise an empty list.

    ``sentence`` is the message's template, with a placeholder for the number of unreplicated records.
    """
    is_far = max(each.behind_ms for each in known) > _CLOSE_MS
    return [sentence.format(sum(each.records_behind for each in known))] if is_far else []


def unknown_lag_reasons(reports: Sequence[Copied | None], copy: str) -> list[str]:
    """Return messages explaining why a topic's replication lag is unknown, or an empty list if it is known for all
    partitions. ``copy`` names the receiving side in the messages."""
    if faults := [each.fault for each in reports if each is not None and each.fault]:
        return list(dict.fromkeys(faults))
    if len(_known(reports)) < len(reports):
        return [f"The topic's leaders have not measured the lag of {copy} yet: wait a moment."]
    return []


def _producers(ids: set[int], transactional_ids: Mapping[int, str]) -> str:
    """Format producers by transactional id, or else by producer id, as in ``Producers 17, 'payments-7'``."""
    if not ids:
        return "Producers without an id"
    shown = sorted(f"'{transactional_ids[each]}'" if each in transactional_ids else str(each) for each in ids)
    more = f" and {len(shown) - _NAMES_SHOWN} others" if len(shown) > _NAMES_SHOWN else ""
    return f"{'Producer' if len(shown) == 1 else 'Producers'} {', '.join(shown[:_NAMES_SHOWN])}{more}"


def keep_source_obstacles(
    configs: Mapping[str, str], broker_configs: Mapping[str, str], *, may_write: bool
) -> tuple[str, ...]:
    """Return one message for each problem that would prevent replicating a topic back to its source cluster after
    promotion (``--keep-source``).

    ``configs`` are the topic's config overrides, which mirror the source's. ``may_write`` is whether the link's user
    may write to the topic in the source.
    """
    found = []
    if not may_write:
        found.append(
            "Records cannot be replicated back, because the link's user lacks Write on the topic in the source: "
            "grant that permission."
        )
    if effective(dict(configs), dict(broker_configs)).log_append_time:
        found.append(
            "Records cannot be replicated back, because the source would overwrite their timestamps: set "
            "message.timestamp.type to CreateTime there."
        )
    return tuple(found)


def reports_of(topic: TopicState, copies: Copies) -> list[Copied | None]:
    """Return the latest replication progress report for each of a topic's partitions. An entry is None if the
    partition's leader has not reported since the topic was linked, promoted or failed back."""
    reports = [copies.of(TopicPartition(topic.topic_id, number)) for number in range(len(topic.partitions))]
    is_followed = bool(topic.followed_by)
    return [each if each is not None and each.is_followed == is_followed else None for each in reports]


def describe(
    state: MetadataState,
    link: Link,
    poller: SourcePoller | Standby | None,
    copies: Copies,
    groups: Sequence[LinkedGroup],
    obstacles_of: Callable[[TopicState], Sequence[str]],
    keep_source_obstacles_of: Callable[[TopicState], Sequence[str]],
) -> dict[str, object]:
    """Return one link's JSON-serialisable status for ``raylog link status``.

    ``obstacles_of`` returns the problems that prevent a topic's promotion or failback. ``keep_source_obstacles_of``
    returns those that would prevent replicating it back to the source cluster after a promotion.
    """

    def shown(topic: TopicState) -> dict[str, object]:
        if topic.link:
            row = _linked(topic, link, reports_of(topic, copies), obstacles_of(topic), keep_source_obstacles_of(topic))
            is_lag_unknown = isinstance(poller, Standby) and poller.fault
            return row | {"records_behind": None, "seconds_behind": None} if is_lag_unknown else row
        if topic.followed_by:
            return _followed(topic, link, reports_of(topic, copies), obstacles_of(topic))
        return _promoted(topic)

    topics = sorted((topic for topic in state.topics.values() if topic.is_of(link)), key=lambda topic: topic.name)
    linked = {topic.name for topic in state.topics.values() if topic.link}
    return {
        "name": link.name,
        "source": link.bootstrap,
        "settings": {name: redact(value) for name, value in link.settings.items()},
        "patterns": list(link.topics),
        "ignored": list(link.ignored),
        "start_ms": link.start_ms,
        "bytes_per_s": link.bytes_per_s,
        "all_quotas": link.all_quotas,
        "fault": "" if poller is None else poller.fault,
        "topics": list(map(shown, topics)),
        "groups": [_group(group, linked) for group in groups],
        "not_linked": {} if poller is None else dict(poller.not_linked),
        "notes": [] if poller is None else list(poller.notes),
        **(poller.describe() if isinstance(poller, Standby) else {}),
    }


def _linked(
    topic: TopicState, link: Link, reports: Sequence[Copied | None], obstacles: Sequence[str], keeping: Sequence[str]
) -> dict[str, object]:
    return {
        "topic": topic.name,
        "state": "being promoted" if topic.topic_id in link.held else "linked",
        "when_ready": topic.topic_id in link.to_promote,
        **_behind(reports),
        "offsets_missing": sum(each.skipped for each in _known(reports)),
        "in_the_way": list(obstacles),
        "against_keeping_source": list(keeping),
        "partitions": [
            {
                "partition": number,
                "copied_to": None if each is None else each.end_offset,
                "source_end": _source_end(each),
            }
            for number, each in enumerate(reports)
        ],
    }


def _promoted(topic: TopicState) -> dict[str, object]:
    return {
        "topic": topic.name,
        "state": "promoted",
        "source_follows": False,
        "when_ready": False,
        "records_behind": 0,
        "seconds_behind": 0,
        "in_the_way": [],
        "partitions": [{"partition": number} for number in range(len(topic.partitions))],
    }


def _followed(
    topic: TopicState, link: Link, reports: Sequence[Copied | None], obstacles: Sequence[str]
) -> dict[str, object]:
    """Return the ``raylog link status`` entry for a promoted topic that is replicated back to its source cluster.
    ``obstacles`` lists the problems that prevent its failback."""
    return {
        **_promoted(topic),
        "state": "being returned" if topic.topic_id in link.held else "promoted",
        "source_follows": True,
        "in_the_way_of_return": list(obstacles),
        **_behind(reports),
        "partitions": [
            {"partition": number, "source_end": _source_end(each), "fault": "" if each is None else each.fault}
            for number, each in enumerate(reports)
        ],
    }


def _behind(reports: Sequence[Copied | None]) -> dict[str, object]:
    """Return a topic's replication lag in records and seconds. The replication may run from the source cluster or back
    to it. Both values are None unless the lag of every partition is known."""
    known = _known(reports)
    is_known = len(known) == len(reports)
    return {
        "records_behind": sum(each.records_behind for each in known) if is_known else None,
        "seconds_behind": max(each.behind_ms for each in known) / 1000 if is_known else None,
    }


def _known(reports: Sequence[Copied | None]) -> list[Copied]:
    """Return the replication reports of the partitions whose end offset in the source cluster is known, so that their
    lag can be computed."""
    return [each for each in reports if each is not None and each.source_end_offset >= 0]


def _source_end(copied: Copied | None) -> int | None:
    return None if copied is None or copied.source_end_offset < 0 else copied.source_end_offset


def _group(group: LinkedGroup, linked: Collection[str]) -> dict[str, object]:
    """Return a consumer group's migration status for ``raylog link status``. ``linked`` names all topics that are not
    promoted yet, which the group may have to wait for."""
    return {
        "group": group.group_id,
        "state": "returning" if group.is_returning else "moved" if group.has_moved else "in the source",
        "outsiders": list(group.outsiders),
        "waits_for": [topic for topic in group.waits_for if topic in linked],
        "fault": group.fault,
    }
