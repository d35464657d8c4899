"""Record delivery in a share group: acquiring records for members, applying acknowledgements and expiring locks.

Gateways send these requests as ShareFetch (``wire``). A gateway first reads the records, and then asks the coordinator
to acquire those that are available. So the coordinator never waits for a partition, and the partition's leader process
knows nothing about the group. If two gateways have read the same records, one acquires them and the other is told where
to read next.

Locks are persisted in the log like all other state. After a crash or a partition move, each lock's timer restarts and
its holder can still acknowledge the records.

While a gateway waits at the partition leaders for new records, it also waits at the coordinator for records that other
members release or whose locks expire. Each member has at most one such waiting request.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import replace
from typing import Final
from uuid import UUID

from kio.schema.errors import ErrorCode

from raylog.coordination.effects import CopyDeadRecords, DeadRecordsCopied, EffectCollector, TimerKey, TimerKind
from raylog.coordination.internal import ClientRequest
from raylog.coordination.messages import Refused
from raylog.coordination.records import Part
from raylog.coordination.share.group import ShareGroup, Waiting
from raylog.coordination.share.partition import RECORDS_UNLIMITED, Rules, SharePartition, Span, record_count
from raylog.coordination.share.wire import (
    NOTHING_FREE,
    UNSET,
    Delivered,
    Demand,
    delivery_response,
    demands_of,
    ended_sessions,
    ends_session,
    is_retry,
    read_positions_of,
)
from raylog.model.ids import TopicId, TopicPartition
from raylog.model.settings import group_config
from raylog.protocol.kafka.share_groups import ShareFetchRequest, ShareFetchResponse
from raylog.protocol.values import to_ms

_TRUE: Final = "true"
_POLL_RECORDS_MAX: Final = 500
"""The number of records that a Kafka consumer takes in one poll by default."""


def fetch(
    collector: EffectCollector, group: ShareGroup, event: ClientRequest[ShareFetchRequest]
) -> ShareFetchResponse | None:
    """Handle a ShareFetch from a gateway: apply the member's acknowledgements, and lock the available records among
    those that the gateway has read for it.

    A request with a positive ``max_wait`` only waits for records to become available. If none are yet, return None and
    respond later. Raises Refused if the offsets are invalid or the coordinator has no topic metadata yet.
    """
    request = event.request
    if to_ms(request.max_wait) > 0:
        return _wait(collector, group, event)
    if collector.cluster is None:
        raise Refused(ErrorCode.coordinator_load_in_progress)
    demands = demands_of(request)
    chosen = _partitions_to_deliver(group, request, demands, _rules(collector))
    if chosen is not None:
        demands = [demand if demand.place in chosen else replace(demand, scan=None) for demand in demands]
    delivered, left = [], request.max_records or RECORDS_UNLIMITED
    for demand in demands:
        delivered.append(_deliver(collector, group, request, demand, left))
        left -= record_count(delivered[-1].acquired)
    return delivery_response(delivered, collector.setting(group_config.SHARE_LOCK))


def _partitions_to_deliver(
    group: ShareGroup, request: ShareFetchRequest, demands: Iterable[Demand], rules: Rules
) -> Collection[TopicPartition] | None:
    """Choose the partitions from which a ShareFetch may acquire records. Return None if there is no restriction.

    - A retry after a lost response is restricted to the partitions that were in that response.
    - If some partitions have repeatedly failing records, only one of them is chosen, so that a poison record cannot
      make other partitions' records fail with it. Fetches alternate between that partition and the healthy ones, so
      that those are not starved. Each such call advances a counter in the group, which decides whose turn it is.
    - If so many records are failing that the cause must be a general outage, failing partitions are not singled out.
    """
    read = [
        (demand.place, group.partitions[demand.place], demand.scan)
        for demand in demands
        if demand.scan is not None and demand.place in group.partitions
    ]
    if is_retry(request):
        again = [place for place, partition, scan in read if partition.locked_last(_holder(request), scan)]
        if again:
            return again
    failing = {place: partition for place, partition, scan in read if partition.has_throttled(scan, rules)}
    if not failing or _is_mass_failure(failing.values(), rules):
        return None
    group.fetches_with_failing += 1
    others = [place for place, _, _ in read if place not in failing]
    return others if others and group.fetches_with_failing % 2 == 0 else [*failing][:1]


def _is_mass_failure(partitions: Iterable[SharePartition], rules: Rules) -> bool:
    """Return whether more records are failing than a consumer takes in one poll.

    The cause is then a general outage rather than one poison record. Delivery should not be slowed down to isolate a
    bad record, because the members must catch up quickly once they recover.
    """
    count = 0
    for partition in partitions:
        count += partition.failing(rules)
        if count > _POLL_RECORDS_MAX:
            return True
    return False


def _holder(request: ShareFetchRequest) -> str:
    """Return the name of the share session that sent a ShareFetch. Record locks are held under this name. Gateways send
    it in the request's member id field."""
    return request.member_id or ""


def _deliver(
    collector: EffectCollector, group: ShareGroup, request: ShareFetchRequest, demand: Demand, records_max: int
) -> Delivered:
    place, holder = demand.place, _holder(request)
    if place not in group.partitions and not _begin(collector, group, demand):
        is_known = place.topic_id in collector.topics.by_id
        unknown = ErrorCode.invalid_record_state if demand.acknowledgements else ErrorCode.none
        return Delivered(place=place, error=unknown if is_known else ErrorCode.unknown_topic_id)
    rules = _rules(collector)
    with changing(collector, group, place) as partition:
        for ended in ended_sessions(partition.holders.values(), holder):
            partition.release_session(ended, rules)
        is_good = partition.acknowledge(holder, demand.acknowledgements, rules)
        if not is_good and is_retry(request):
            # The gateway reports success, because it cannot tell an expired lock from an applied first attempt.
            partition.finish_held(holder, demand.acknowledgements, rules)
        if ends_session(request):
            partition.release_session(holder, rules)
        acquired: list[Span] = []
        if demand.scan is not None:
            acquired = partition.acquire(
                holder,
                demand.scan,
                rules,
                is_repeated=is_retry(request),
                log_end=demand.log_end,
                records_max=records_max,
            )
    next_offset = partition.next_offset(rules)
    return Delivered(
        place=place,
        error=ErrorCode.none if is_good else ErrorCode.invalid_record_state,
        acquired=tuple(acquired),
        next_offset=NOTHING_FREE if next_offset is None else next_offset,
    )


def _begin(collector: EffectCollector, group: ShareGroup, demand: Demand) -> bool:
    """Start tracking a partition for the share group, at the start offset that the gateway sent. Return False if the
    gateway sent none or the partition does not exist."""
    topic = collector.topics.by_id.get(demand.place.topic_id)
    if topic is None or demand.start == UNSET or not 0 <= demand.place.partition < len(topic.partitions):
        return False
    group.put(demand.place, SharePartition(topic=topic.name, end=demand.start))
    collector.write(group, Part.PARTITION, of=demand.place)
    return True


@contextmanager
def changing(collector: EffectCollector, group: ShareGroup, place: TopicPartition) -> Iterator[SharePartition]:
    """Yield the share group's state in one partition, for the caller to modify. Afterwards, persist any change, update
    the lock timers, wake waiting members and start any copy to the dead-letter topic that is needed."""
    partition = group.partitions[place]
    end, spans, holders = partition.end, list(partition.spans), dict(partition.holders)
    yield partition
    _copy_dead_records(collector, group, place, partition)
    if (end, spans) == (partition.end, partition.spans):
        return
    collector.write(group, Part.PARTITION, of=place)
    if group.waiting:
        _wake_waiting(collector, group, place, _rules(collector))
    for lock in holders.keys() - partition.holders.keys():
        collector.cancel_timer(TimerKind.LOCK, _lock_name(place, lock))
    for lock in partition.holders.keys() - holders.keys():
        _start_lock_timer(collector, place, partition, lock)


def _start_lock_timer(collector: EffectCollector, place: TopicPartition, partition: SharePartition, lock: int) -> None:
    duration_ms = partition.backoff_ms(lock) or collector.setting(group_config.SHARE_LOCK)
    collector.set_timer(TimerKind.LOCK, duration_ms, _lock_name(place, lock))


def _wait(
    collector: EffectCollector, group: ShareGroup, event: ClientRequest[ShareFetchRequest]
) -> ShareFetchResponse | None:
    """Handle a long poll in which a share group member waits for records to become available, for example because
    another member releases them.

    If some are available already, return a response with their offsets. Otherwise return None, and respond when records
    become available or the wait times out.
    """
    member_id, known, rules = _holder(event.request), read_positions_of(event.request), _rules(collector)
    if member_id in group.waiting:
        end_wait(collector, group, member_id)
    found = [one for place in known if (one := _freed(group, known, place, rules)) is not None]
    if found:
        return delivery_response(found)
    group.waiting[member_id] = Waiting(event.token, known)
    collector.set_timer(TimerKind.RECORDS, to_ms(event.request.max_wait), member_id)
    return None


def _wake_waiting(collector: EffectCollector, group: ShareGroup, place: TopicPartition, rules: Rules) -> None:
    """After a partition's delivery state has changed, end the long poll of each member that can now acquire records
    from it."""
    for member_id, (_, known) in list(group.waiting.items()):
        if place in known and (one := _freed(group, known, place, rules)) is not None:
            end_wait(collector, group, member_id, one)


def end_wait(collector: EffectCollector, group: ShareGroup, member_id: str, *freed: Delivered) -> None:
    collector.cancel_timer(TimerKind.RECORDS, member_id)
    collector.reply(group.waiting.pop(member_id).token, delivery_response(freed))


def _freed(
    group: ShareGroup, known: Mapping[TopicPartition, int], place: TopicPartition, rules: Rules
) -> Delivered | None:
    """Check whether a waiting member can now acquire records in a partition. Return a result with the offset to read
    from, or None if the member must keep waiting.

    ``known`` holds the member's read position in each partition. Normally only records before that position count, such
    as those released by another member. If the member was blocked by the limit on in-flight records, any available
    record counts.
    """
    partition, before = group.partitions.get(place), known[place]
    offset = None if partition is None else partition.next_offset(rules)
    if offset is None or (offset >= before and before != NOTHING_FREE):
        return None
    return Delivered(place=place, next_offset=offset)


def _copy_dead_records(
    collector: EffectCollector, group: ShareGroup, place: TopicPartition, partition: SharePartition
) -> None:
    """Start copying records that were rejected or reached the delivery limit to the dead-letter topic, unless a copy is
    in flight. If the group's dead-letter topic has been unset, discard the records instead."""
    dead = () if partition.is_copying_dead else partition.dead()
    if not dead:
        return
    configs = collector.configs
    queue = group_config.value_of(group_config.DEAD_LETTER_TOPIC, configs)
    if not queue:
        partition.finish_dead(dead)
        return
    partition.is_copying_dead = True
    is_whole = group_config.value_of(group_config.DEAD_LETTER_COPY, configs).lower() == _TRUE
    collector.later.append(
        CopyDeadRecords(
            group_id=group.group_id,
            place=place,
            topic=partition.topic,
            spans=dead,
            queue=queue,
            is_whole=is_whole,
            may_create=collector.settings.creates_dead_letter_topics,
            failures=partition.copy_failures,
        )
    )


def _rules(collector: EffectCollector) -> Rules:
    return Rules(
        deliveries_max=collector.setting(group_config.SHARE_DELIVERIES),
        locks_max=collector.setting(group_config.SHARE_LOCKS),
        keeps_dead=bool(group_config.value_of(group_config.DEAD_LETTER_TOPIC, collector.configs)),
        may_renew=group_config.value_of(group_config.SHARE_RENEWAL, collector.configs).lower() == _TRUE,
        backoff_ms=int(group_config.value_of(group_config.SHARE_BACKOFF, collector.configs)),
        backoff_ms_max=int(group_config.value_of(group_config.SHARE_BACKOFF_MAX, collector.configs)),
    )


def begin(collector: EffectCollector, group: ShareGroup) -> None:
    """Restart the expiry timers of a share group's record locks, each with its full duration, after the coordinator has
    loaded the group."""
    for place, partition in group.partitions.items():
        for lock in partition.holders:
            _start_lock_timer(collector, place, partition, lock)


def resume_dead_letter_copies(collector: EffectCollector, group: ShareGroup) -> None:
    """Resume the copies to the dead-letter topic that a previous coordinator did not finish."""
    for place in list(group.partitions):
        with changing(collector, group, place):
            pass


def copied(collector: EffectCollector, group: ShareGroup, done: DeadRecordsCopied) -> None:
    """Handle the result of copying a share group's failed records to its dead-letter topic. Stop tracking the records
    that were copied, and start another attempt for the rest.

    An attempt that copied nothing, as when that topic is unavailable, increases the partition's count of consecutive
    failures.
    """
    place = done.asked.place
    if place in group.partitions:
        with changing(collector, group, place) as partition:
            partition.is_copying_dead = False
            partition.copy_failures = 0 if done.spans else partition.copy_failures + 1
            partition.finish_dead(done.spans)


def _lock_name(place: TopicPartition, lock: int) -> str:
    """Return a string that identifies an acquisition lock. The lock's expiry timer stores it in
    ``TimerKey.member_id``."""
    return f"{place.topic_id.hex}/{place.partition}/{lock}"


def on_timer(collector: EffectCollector, group: ShareGroup, key: TimerKey) -> None:
    """Handle the expiry of a record lock: make its records available for redelivery, unless they have reached the
    delivery limit. If the coordinator has not received the group's configs yet, restart the timer instead."""
    if collector.cluster is None:
        # The group's configs are not known yet, and they decide whether exhausted records must be dead-lettered.
        collector.set_timer(TimerKind.LOCK, collector.settings.share_lock_ms, key.member_id)
        return
    topic_id, number, lock = key.member_id.split("/")
    place = TopicPartition(TopicId(UUID(hex=topic_id)), int(number))
    if place in group.partitions:
        with changing(collector, group, place) as partition:
            partition.time_out(int(lock), _rules(collector))
