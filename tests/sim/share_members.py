"""Members of a share group (KIP-932), and their invariants: only one member holds a record at a time, each record is
either accepted once or in the dead-letter queue, and no record is stuck.

The members acquire records, accept, release or reject them, hold some for a while, leave the group, and crash.
"""

from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from typing import Any, Final
from uuid import UUID

from kio.schema.errors import ErrorCode

from raylog.lab.history.history import Part
from raylog.protocol.batches.batch import headers
from raylog.protocol.batches.records import decode_records
from raylog.protocol.values import ms
from tests.harness.share_member import deliveries
from tests.sim import kafka
from tests.sim.clients import World
from tests.sim.kafka import Api, Client, Connection, Gone, part_of
from tests.sim.members import GROUP_NOT_NOW

GROUP: Final = "pool"
QUEUE: Final = "dlq.pool"
LOCK_S: Final = 3.0
BROKER_CONFIGS: Final = {
    "group.share.record.lock.duration.ms": str(int(LOCK_S * 1000)),
    "group.share.session.timeout.ms": "4000",
    "group.share.heartbeat.interval.ms": "1000",
}
_CONFIGS: Final = {
    "share.auto.offset.reset": "earliest",
    "errors.deadletterqueue.topic.name": QUEUE,
    "errors.deadletterqueue.copy.record.enable": "true",
}
_STUCK_S: Final = 45.0
_ALTER_CONFIGS, _HEARTBEAT, _FETCH, _ACKNOWLEDGE, _OFFSETS = Api(44, 1), Api(76, 1), Api(78, 2), Api(79, 2), Api(90, 1)
_ACCEPT, _RELEASE, _REJECT = 1, 2, 3
_REFUSALS = {ErrorCode.invalid_config, ErrorCode.invalid_request, ErrorCode.policy_violation}
"""The errors for invalid settings, which are not retriable."""
Place = tuple[UUID, int]
"""A topic's id and a partition's number."""
_SESSION_LOST = {ErrorCode.share_session_not_found, ErrorCode.invalid_share_session_epoch}


@dataclass(slots=True, eq=False)
class Grant:
    """A record that a member has acquired."""

    member: str
    place: Place
    part: Part
    offset: int
    value: str
    asked_s: float
    """When the fetch request was sent. The record's lock started later."""
    got_s: float
    held_s: float
    """The member held the record at least until this time: a request sent then got a response in the same session."""
    verdict: int = 0
    is_done: bool | None = False
    """Whether the acknowledgement took effect, or None if its outcome is unknown."""
    done_s: float = 0.0

    @property
    def until_s(self) -> float:
        return min(self.held_s, self.asked_s + LOCK_S)

    @property
    def is_surely(self) -> int:
        """The acknowledgement type if it succeeded before the lock could expire, and otherwise 0."""
        return self.verdict if self.is_done and self.done_s < self.asked_s + LOCK_S else 0


class Ledger:
    """Tracks every record that the members acquired, and the outcome of its acknowledgement."""

    def __init__(self, world: World, parts: Sequence[Part]) -> None:
        self.world = world
        self.parts = tuple(parts)
        self.names: dict[UUID, str] = {}
        """The topic names by topic id."""
        self.grants: list[Grant] = []

    async def prepare(self, client: Client, wal: str) -> None:
        """Create the dead-letter queue with the WAL class ``wal``, and configure the group."""
        configs = {"raylog.wal": wal, "errors.deadletterqueue.group.enable": "true"}
        changes = tuple(
            part_of(_ALTER_CONFIGS, "AlterableConfig", name=name, config_operation=0, value=value)
            for name, value in _CONFIGS.items()
        )
        resource = part_of(
            _ALTER_CONFIGS, "AlterConfigsResource", resource_type=32, resource_name=GROUP, configs=changes
        )
        while True:
            try:
                created = await kafka.create_topic(client, QUEUE, 1, configs)
                self.names = await kafka.topic_names(client, sorted({part.topic for part in self.parts}))
                answer = await client.ask(
                    _ALTER_CONFIGS, "IncrementalAlterConfigs", resources=(resource,), validate_only=False
                )
            except Gone:
                client.hang_up()
            else:
                altered = answer.responses[0]
                assert not _REFUSALS & {created, altered.error_code}, f"bad settings: {created}, {altered}"
                if altered.error_code is ErrorCode.none and len(self.names) == len({part.topic for part in self.parts}):
                    break
            await client.rest(0.5)
        await client.rest(1.0)  # let the change reach all gateways

    async def judge(self, client: Client, on_progress: Callable[[], None]) -> None:
        """Accept the remaining records, and report the anomalies."""
        await self._finish(client, on_progress)
        dead = await self._dead(client)
        by_record: defaultdict[tuple[Part, int], list[Grant]] = defaultdict(list)
        for grant in self.grants:
            by_record[grant.part, grant.offset].append(grant)
        history = self.world.history
        for part in self.parts:
            if part.topic in history.compacted:
                continue  # log compaction may have removed records since the log was last read
            start = await self._start(client, part)
            for found in history.logs[part]:
                if found.offset < start:
                    continue
                grants = by_record[part, found.offset]
                may_be_accepted = any(grant.verdict == _ACCEPT and grant.is_done is not False for grant in grants)
                if not (may_be_accepted or found.value in dead):
                    self.world.odd(f"{part}@{found.offset} was neither accepted nor given up, and the group is past it")
        for (part, offset), grants in sorted(by_record.items()):
            for complaint in _complaints(grants, dead):
                self.world.odd(f"{part}@{offset} {complaint}")

    async def _finish(self, client: Client, on_progress: Callable[[], None]) -> None:
        """A long backlog takes longer, so each record's first delivery renews the time limit."""
        last, delivered = Member(self, client), 0
        until_s = self.world.clock.monotonic() + _STUCK_S
        while True:
            try:
                await last.live(is_patient=True)
                lags = await self._lags(client)
            except Gone:
                last.lose()
                client.hang_up()
                lags = None
            if lags == [0] * len(self.parts):
                return
            if (count := len({(grant.place, grant.offset) for grant in self.grants})) > delivered:
                delivered, until_s = count, self.world.clock.monotonic() + _STUCK_S
                on_progress()
            if self.world.clock.monotonic() > until_s:
                self.world.odd(f"records of the share group are stuck: {lags}")
                return
            await client.rest(0.3)

    async def _start(self, client: Client, part: Part) -> int:
        while True:
            try:
                error, start = await self.world.earliest(client, part)
            except Gone:
                client.hang_up()
            else:
                if error is ErrorCode.none:
                    return start
            await client.rest(0.3)

    async def _lags(self, client: Client) -> list[int] | None:
        asked = part_of(_OFFSETS, "DescribeShareGroupOffsetsRequestGroup", group_id=GROUP, topics=None)
        answer = await client.ask(_OFFSETS, "DescribeShareGroupOffsets", groups=(asked,))
        if answer.groups[0].error_code is not ErrorCode.none:
            return None
        return [part.lag for topic in answer.groups[0].topics for part in topic.partitions]

    async def _dead(self, client: Client) -> set[str]:
        """Return the values in the dead-letter queue."""
        queue, position, values = Part(QUEUE, 0), 0, set[str]()
        while True:
            try:
                error, end = await kafka.list_offset(client, queue, kafka.LATEST)
                if error is ErrorCode.none and position >= end:
                    return values
                fetched = (await kafka.fetch(client, {queue: position}))[queue]
            except Gone:
                client.hang_up()
                continue
            values |= {found.value for found in fetched.records}
            position = fetched.next_offset


def _complaints(grants: list[Grant], dead: set[str]) -> Iterator[str]:
    """Yield the anomalies among the deliveries of one record."""
    grants.sort(key=lambda grant: grant.got_s)
    for number, grant in enumerate(grants):
        finished = grant.is_surely in (_ACCEPT, _REJECT)
        for later in grants[number + 1 :]:
            if later.member != grant.member and later.got_s < min(grant.until_s, later.asked_s + LOCK_S):
                yield f"went to {later.member} while {grant.member} had it"
            elif finished and later.asked_s > grant.done_s:
                yield f"went to {later.member} after {grant.member} had finished it"
        if grant.is_surely == _ACCEPT and grant.value in dead:
            yield f"was accepted by {grant.member}, and is in the dead-letter queue"


class Member:
    def __init__(self, ledger: Ledger, client: Client) -> None:
        self._ledger = ledger
        self._world = ledger.world
        self._client = client
        self._epoch = 0
        self._session = 0
        self._connection: Connection | None = None
        self._assigned: set[Place] = set()
        self._read: set[Place] = set()
        """The partitions of the session."""
        self._held: list[Grant] = []

    async def run(self) -> None:
        while not self._world.is_over:
            try:
                await self.live()
            except Gone:
                self.lose()
                self._client.hang_up()
            await self._client.rest(0.3)

    def lose(self) -> None:
        """Drop the share session. Other members may now acquire the records that this member held."""
        self._session, self._held = 0, []

    async def live(self, *, is_patient: bool = False) -> None:
        """Send a heartbeat, acknowledge held records and fetch more. With ``is_patient``, accept every record, and
        neither leave nor crash."""
        chance = 1.0 if is_patient else self._client.rng.random()
        connection = await self._client.connection()
        if connection is not self._connection:
            self.lose()
            self._connection = connection
        if chance < 0.02 and self._epoch > 0:
            await self._fetch(-1, self._judged(is_patient=False))
            await self._beat(-1)
            self.lose()
            return
        if chance < 0.06:
            raise Gone  # the member crashes and then reconnects
        await self._beat(self._epoch)
        if self._assigned:
            judged = self._judged(is_patient=is_patient) if self._session else []
            if judged and chance < 0.3:
                await self._acknowledge(judged)
            else:
                await self._fetch(self._session, judged)

    async def _beat(self, epoch: int) -> None:
        names = tuple(sorted({part.topic for part in self._ledger.parts}))
        answer = await self._client.ask(
            _HEARTBEAT,
            "ShareGroupHeartbeat",
            group_id=GROUP,
            member_id=self._client.name,
            member_epoch=epoch,
            rack_id=None,
            subscribed_topic_names=names if epoch == 0 else None,
        )
        error = answer.error_code
        if error is ErrorCode.unknown_member_id or epoch < 0:
            self._epoch, self._assigned = 0, set()
        elif error is ErrorCode.none:
            self._epoch = answer.member_epoch
            if answer.assignment is not None:
                self._assigned = {
                    (topic.topic_id, number)
                    for topic in answer.assignment.topic_partitions
                    for number in topic.partitions
                }
        elif error not in GROUP_NOT_NOW:
            self._world.odd(f"{self._client.name} was told {error.name} by ShareGroupHeartbeat")

    def _judged(self, *, is_patient: bool) -> list[Grant]:
        """Choose the records to acknowledge now, and set their acknowledgement types."""
        judged = []
        for grant in self._held:
            chance = self._client.rng.random()
            if is_patient or chance < 0.75:
                grant.verdict = _ACCEPT
            elif chance < 0.88:
                grant.verdict = _RELEASE
            elif chance < 0.92:
                grant.verdict = _REJECT
            else:
                continue
            judged.append(grant)
        return judged

    async def _acknowledge(self, judged: list[Grant]) -> None:
        asked_s = self._begin(judged)
        answer = await self._client.ask(
            _ACKNOWLEDGE,
            "ShareAcknowledge",
            group_id=GROUP,
            member_id=self._client.name,
            share_session_epoch=self._session,
            topics=self._topics(_ACKNOWLEDGE, "Acknowledge", judged, set()),
            is_renew_ack=False,
        )
        if self._is_lost(answer.error_code):
            return
        errors = {
            (topic.topic_id, part.partition_index): part.error_code
            for topic in answer.responses
            for part in topic.partitions
        }
        self._told(judged, errors, asked_s)

    async def _fetch(self, epoch: int, judged: list[Grant]) -> None:
        wanted = self._assigned
        if epoch == 0:
            self._read = set()
        if epoch < 0 and not self._session:
            return
        asked_s = self._begin(judged)
        gone = sorted(self._read - wanted)
        records_max, is_strict = self._client.rng.choice((2, 10, 500)), self._client.rng.choice((0, 1))
        answer = await self._client.ask(
            _FETCH,
            "ShareFetch",
            group_id=GROUP,
            member_id=self._client.name,
            share_session_epoch=epoch,
            max_wait=ms(300),
            min_bytes=1,
            max_bytes=1 << 20,
            max_records=records_max,
            batch_size=10,
            share_acquire_mode=is_strict,
            topics=self._topics(_FETCH, "Fetch", judged, wanted - self._read if epoch >= 0 else set()),
            forgotten_topics_data=tuple(
                part_of(_FETCH, "ForgottenTopic", topic_id=topic_id, partitions=(number,)) for topic_id, number in gone
            ),
            is_renew_ack=False,
        )
        if self._is_lost(answer.error_code):
            return
        self._read = wanted
        parts = [(topic.topic_id, part) for topic in answer.responses for part in topic.partitions]
        errors = {(topic_id, part.partition_index): ErrorCode(part.acknowledge_error_code) for topic_id, part in parts}
        self._told(judged, errors, asked_s)
        count = sum(span.last_offset - span.first_offset + 1 for _, part in parts for span in part.acquired_records)
        if is_strict and count > records_max:
            self._world.odd(f"{self._client.name} acquired {count} records, with a strict limit of {records_max}")
        for topic_id, part in parts:
            self._take((topic_id, part.partition_index), part, asked_s)

    def _begin(self, judged: list[Grant]) -> float:
        for grant in judged:
            grant.is_done = None
        return self._world.clock.monotonic()

    def _is_lost(self, error: ErrorCode) -> bool:
        if error is ErrorCode.none:
            self._session += 1
            return False
        if error not in _SESSION_LOST:
            self._world.odd(f"{self._client.name} was told {error.name} by ShareFetch")
        self.lose()
        return True

    def _told(self, judged: list[Grant], errors: dict[Place, ErrorCode], asked_s: float) -> None:
        """Process the acknowledgement results of a request that was sent at ``asked_s``."""
        now_s = self._world.clock.monotonic()
        for grant in self._held:
            grant.held_s = asked_s
        # A single expired lock causes all acknowledgements for its partition to be rejected.
        late = {grant.part for grant in judged if now_s >= grant.asked_s + LOCK_S}
        for grant in judged:
            error = errors.get(grant.place, ErrorCode.none)
            grant.is_done, grant.done_s = error is ErrorCode.none, now_s
            if error is ErrorCode.not_leader_or_follower:
                grant.is_done = None
            elif error is not ErrorCode.none and grant.part not in late:
                self._world.odd(
                    f"{grant.member} had {grant.part}@{grant.offset} and was told {error.name} when it acknowledged it"
                )
        self._held = [grant for grant in self._held if grant not in judged]

    def _topics(self, api: Api, kind: str, judged: list[Grant], added: set[Place]) -> tuple[Any, ...]:
        batches: defaultdict[Place, list[Any]] = defaultdict(list)
        for grant in sorted(judged, key=lambda grant: (grant.part, grant.offset)):
            batch = part_of(
                api,
                "AcknowledgementBatch",
                first_offset=grant.offset,
                last_offset=grant.offset,
                acknowledge_types=(grant.verdict,),
            )
            batches[grant.place].append(batch)
        return tuple(
            part_of(
                api,
                f"{kind}Topic",
                topic_id=topic_id,
                partitions=(
                    part_of(
                        api,
                        f"{kind}Partition",
                        partition_index=number,
                        acknowledgement_batches=tuple(batches[topic_id, number]),
                    ),
                ),
            )
            for topic_id, number in sorted({*batches, *added})
        )

    def _take(self, place: Place, answered: Any, asked_s: float) -> None:
        """Track the records that the member has acquired from one partition."""
        topic_id, number = place
        part = Part(self._ledger.names[topic_id], number)
        now_s = self._world.clock.monotonic()
        content = bytes(answered.records or b"")
        values = {
            record.offset: (record.value or b"").decode()
            for header in headers(content)
            if not header.control
            for record in decode_records(content, header)
        }
        offsets = [offset for offset, _ in deliveries(answered)]
        if not values.keys() >= set(offsets):
            self._world.odd(f"{self._client.name} got offsets of {part} without their records: {offsets}")
        new = [
            Grant(self._client.name, place, part, offset, values.get(offset, ""), asked_s, now_s, now_s)
            for offset in offsets
        ]
        # After a lost response, a member may receive records that it already holds. Like Kafka's client, it keeps only
        # one copy.
        again = {(grant.place, grant.offset) for grant in new}
        self._held = [grant for grant in self._held if (grant.place, grant.offset) not in again] + new
        self._ledger.grants += new
        if offsets:
            self._world.trace.event("shared", f"{self._client.name} {part} {offsets[0]} to {offsets[-1]}")
