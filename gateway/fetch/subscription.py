"""Keeps a consumer's partitions between fetches, so that a fetch costs only as much as has changed.

An incremental request lists its changes. A full request is compared with the previous one, first by the bytes of whole
topics and then by those of single partitions, because clients reorder them. Changes to routes and ACLs apply from the
next fetch on, whether or not it names the topic. A partition that is unknown, denied or leaderless stays subscribed,
and has its error in every response.
"""

import asyncio
from collections.abc import Callable, Iterable
from typing import Final
from uuid import UUID

from kio.schema.errors import ErrorCode

from raylog.gateway.fetch.answers import PartitionResponse, PartitionResults, failed_partition
from raylog.gateway.fetch.context import FetchContext
from raylog.gateway.fetch.leader_reads import LeaderReads
from raylog.gateway.fetch.subscribed import NO_LEADER, Block, Subscribed, SubscribedTopic, fetch_order
from raylog.gateway.fetch.waiting import FetchWait
from raylog.gateway.leaders.routing import RouteIndex
from raylog.model.ids import LeaderId
from raylog.protocol.fetch_codec import (
    TOPIC_IDS_SINCE,
    PartitionResult,
    RawFetch,
    TopicKey,
    fetch_codec,
    int32_at,
)

_STEP: Final = 2000
"""After this many changes, other clients get a turn. They do not get one within a topic of the request."""
_NAME_CHARACTERS_MAX: Final = 249
"""No topic has a longer name. A subscription with one is not kept, because its size would have no useful bound."""
_NO_ERROR: Final = ErrorCode.none


class Subscription:
    def __init__(self, context: FetchContext, *, is_kept: bool = True) -> None:
        self.is_kept = is_kept
        """Whether the subscription outlasts the current fetch."""
        self.is_outdated = False
        """Whether the client may have seen later offsets than those that the gateway has."""
        self.uses_topic_ids = context.version >= TOPIC_IDS_SINCE
        self.topics: dict[TopicKey, SubscribedTopic] = {}
        self.blocks: list[Block] = []
        """The topics of the current request in order, if it is a full one."""
        self.changed: dict[Subscribed, None] = {}
        """The partitions whose offsets may differ from those that the client has."""
        self._context = context
        self._services = context.services
        self._loop = asyncio.get_running_loop()
        self._number = context.services.next_number()
        self._codec = fetch_codec(context.version)
        self._size = 0
        self._counted = 0
        """The partitions that count against the gateway's limit."""
        self._requests = 0
        self._next_rank = 0
        self._steps = 0
        self._blocks_by_bytes: dict[bytes, Block] = {}
        self._has_duplicates = False
        self._leaders: dict[LeaderId, LeaderReads] = {}
        self._refused: dict[Subscribed, ErrorCode] = {}
        self._unresolved: dict[SubscribedTopic, None] = {}
        """The topics to look up in the routing table and the ACLs."""
        self._unrouted: dict[Subscribed, None] = {}
        self._routes_version = context.services.leaders.routes.table.version

    @property
    def kept_partitions(self) -> int:
        """The number of partitions that the gateway remembers for the next fetch."""
        return self._counted

    async def update(self, context: FetchContext, request: RawFetch, may_read: Callable[[str], bool]) -> None:
        """Apply a request, and any changes to the routes and ACLs. Raises InvalidError."""
        self._switch_to(context)
        if not request.is_full:
            await self._amend(request)
        elif not self._is_repeated(request.topics):
            await self._replace(request.topics)
        self.is_kept = self.is_kept and self._has_room()
        self._count(self._size if self.is_kept else 0)
        index = self._services.leaders.routes.index
        if index.table.version != self._routes_version:
            self._follow_routes(index)
        if self._unresolved or self._unrouted:
            await self._assign(index, may_read)

    async def collect(self, request: RawFetch) -> dict[Subscribed, PartitionResponse]:
        """Wait as the request allows, and return the responses of the partitions that are not quiet, in fetch order."""
        leaders = [leader for leader in self._leaders.values() if leader.entries]
        is_outdated, self.is_outdated = self.is_outdated, False
        found: dict[Subscribed, PartitionResponse] = {}
        if leaders:
            # As in Kafka, a denied topic does not end the wait. The client would otherwise fetch in a busy loop.
            max_wait_ms = 0 if any(not entry.topic.is_denied for entry in self._refused) else request.max_wait_ms
            wait = FetchWait(self._context, leaders, self._loop, max_wait_ms=max_wait_ms, min_bytes=request.min_bytes)
            found = await wait.run(is_outdated=is_outdated)
        if not self._refused:
            return found
        for entry, code in self._refused.items():
            found[entry] = failed_partition(entry.position.partition, code)
        return {entry: found[entry] for entry in sorted(found, key=fetch_order)}

    def refuse_all(self, code: ErrorCode) -> dict[Subscribed, PartitionResponse]:
        return {each: failed_partition(each.position.partition, self._refused.get(each, code)) for each in self._all()}

    def quiet_results(self) -> PartitionResults:
        return {entry.position.key: entry.last for entry in self._all() if entry.last is not None}

    def rotate(self, entry: Subscribed) -> None:
        """Move a session's partition behind all others, so that they get their turn within ``max_bytes``."""
        entry.block, entry.rank = None, self._take_ranks(1)

    def end_turns(self, results: dict[Subscribed, PartitionResult]) -> None:
        for entry, result in results.items():
            if len(result.records) and entry.leader_id in self._leaders:
                self._leaders[entry.leader_id].end_turn(entry)

    def close(self) -> None:
        self._close_leaders()
        self._drop_blocks()
        for topic in self.topics.values():
            topic.partitions = {}  # frees the partitions without the garbage collector
        self.topics = {}
        self._count(0)

    def _has_room(self) -> bool:
        others = self._services.subscribed_partitions - self._counted
        return others + self._size <= self._services.limits.subscribed_partitions_max

    def _count(self, partitions: int) -> None:
        self._services.subscribed_partitions += partitions - self._counted
        self._counted = partitions

    def _all(self) -> list[Subscribed]:
        return [entry for topic in self.topics.values() for entry in topic.partitions.values()]

    def _switch_to(self, context: FetchContext) -> None:
        """Drop whatever depends on the version or isolation level, if the new request has another."""
        before, self._context = self._context, context
        context.reader, self._steps = self._number, 0
        if context.version != before.version:
            self._codec, self._blocks_by_bytes = fetch_codec(context.version), {}
            for entry in self._all():
                entry.forget_encoding()
        if context.read_committed != before.read_committed:
            self._close_leaders()
            for entry in self._all():
                entry.leader_id = NO_LEADER
                self._unrouted[entry] = None

    def _close_leaders(self) -> None:
        for leader in self._leaders.values():
            leader.close()
        self._leaders = {}

    async def _let_others_run(self) -> None:
        self._steps = 0
        await self._services.clock.sleep(0)

    # Requests

    def _is_repeated(self, topics: list[bytes]) -> bool:
        """Return whether a full request has the same topics, byte for byte, as the previous one."""
        return bool(self._blocks_by_bytes) and topics == list(self._blocks_by_bytes)

    async def _replace(self, topics: list[bytes]) -> None:
        """Make the partitions those of a full request."""
        before = self.blocks
        await self._read_blocks(topics)
        if self._has_duplicates:
            # As in Kafka, a partition keeps its first place and its last position, so no block can be skipped.
            before, self._blocks_by_bytes = before + self.blocks, {}
            await self._read_blocks(topics)
            self._blocks_by_bytes = {}
        for block in before:
            if block.request_number != self._requests:
                for entry in block.entries:
                    if entry.block is block:
                        self._remove(entry)
                if self._steps >= _STEP:
                    await self._let_others_run()

    async def _read_blocks(self, topics: list[bytes]) -> None:
        self._requests += 1
        self._next_rank, self._has_duplicates = 0, False
        repeated = [self._repeated_block(raw) for raw in topics]
        self.blocks, self._blocks_by_bytes = [], {}
        for number, raw in enumerate(topics):
            block = repeated[number] or self._new_block(raw)
            if block.entries:
                block.first_rank = self._take_ranks(len(block.entries))
                self.blocks.append(block)
                self._blocks_by_bytes[raw] = block
            if self._steps >= _STEP:
                await self._let_others_run()

    def _repeated_block(self, raw: bytes) -> Block | None:
        block = self._blocks_by_bytes.get(raw)
        if block is None or block.request_number == self._requests:
            return None
        block.request_number = self._requests
        return block

    def _new_block(self, raw: bytes) -> Block:
        entries = self._read_topic(raw)
        block = Block(entries[0].topic.key if entries else None, self._requests)
        for entry in entries:
            if entry.block is not None and entry.block.request_number == self._requests:
                self._has_duplicates = True
            else:
                entry.block, entry.rank = block, len(block.entries)
                block.entries.append(entry)
        return block

    def _drop_blocks(self) -> None:
        for block in self.blocks:
            block.entries, block.encoded = [], b""
        self.blocks, self._blocks_by_bytes = [], {}

    async def _amend(self, request: RawFetch) -> None:
        """Apply an incremental request."""
        self._drop_blocks()
        for raw in request.topics:
            self._read_topic(raw)
            if self._steps >= _STEP:
                await self._let_others_run()
        for key, number in request.forgotten:
            topic = self.topics.get(key)
            if topic is not None and number in topic.partitions:
                self._remove(topic.partitions[number])
            if self._steps >= _STEP:
                await self._let_others_run()

    def _read_topic(self, data: bytes) -> list[Subscribed]:
        """Add or update the partitions in one topic of a request, and return them."""
        key, at = self._codec.decode_topic(data)
        size = self._codec.position_bytes
        entries: list[Subscribed] = []
        self._steps += 1
        if at + size > len(data):
            return entries
        topic = self.topics.get(key) or self._add_topic(key)
        while at + size <= len(data):
            raw = data[at : at + size]
            entry = topic.partitions.get(int32_at(raw, 0))
            if entry is None:
                entry = self._add(topic, raw)
            elif not entry.is_unchanged(raw):
                self._move(entry, raw)
            entries.append(entry)
            at += size
        return entries

    def _add_topic(self, key: TopicKey) -> SubscribedTopic:
        topic = self.topics[key] = SubscribedTopic(key)
        self._unresolved[topic] = None
        if isinstance(key, str) and len(key) > _NAME_CHARACTERS_MAX:
            self.is_kept = False
        return topic

    def _add(self, topic: SubscribedTopic, raw: bytes) -> Subscribed:
        position = self._codec.decode_position(topic.key, raw)
        entry = topic.partitions[position.partition] = Subscribed(topic, position, raw, self._take_ranks(1))
        self._unrouted[entry] = None
        self._resize(1)
        return entry

    def _move(self, entry: Subscribed, raw: bytes) -> None:
        entry.move(self._codec.decode_position(entry.topic.key, raw), raw)
        self._steps += 1
        if entry.leader_id != NO_LEADER:
            self._leaders[entry.leader_id].make_due(entry)

    def _remove(self, entry: Subscribed) -> None:
        self._unassign(entry)
        self._unrouted.pop(entry, None)
        self.changed.pop(entry, None)
        topic, entry.block = entry.topic, None
        del topic.partitions[entry.position.partition]
        if not topic.partitions:
            del self.topics[topic.key]
        self._resize(-1)

    def _resize(self, count: int) -> None:
        self._size += count
        self._steps += 1

    def _take_ranks(self, count: int) -> int:
        self._next_rank += count
        return self._next_rank - count

    # Routes and ACLs

    def _follow_routes(self, index: RouteIndex) -> None:
        """Note which topics and partitions the routing table has changed since the last fetch."""
        changes = self._services.leaders.routes.changes_since(self._routes_version)
        self._routes_version = index.table.version
        self._reroute(self._refused)
        if changes is None or changes.affects_access:
            self._authorize_again()
        if changes is None:
            self._reroute(self._all())
            return
        keys: list[TopicKey] = [*sorted(changes.topics), *[topic_id.int for topic_id in changes.topic_ids]]
        for key in keys:
            if (topic := self.topics.get(key)) is not None:
                self._unresolved[topic] = None
                self._reroute(topic.partitions.values())
        for name, numbers in changes.partitions.items():
            route = index.table.topics.get(name)
            topic = self.topics.get(route.topic_id.int if self.uses_topic_ids and route is not None else name)
            if topic is not None:
                self._unresolved[topic] = None
                self._start_over([topic.partitions[number] for number in numbers if number in topic.partitions])
        for leader_id in changes.leaders:
            if leader_id in self._leaders:
                self._start_over(list(self._leaders[leader_id].entries.values()))

    def _authorize_again(self) -> None:
        self._unresolved.update(dict.fromkeys(self.topics.values()))

    def _reroute(self, entries: Iterable[Subscribed]) -> None:
        self._unrouted.update(dict.fromkeys(entries))

    def _start_over(self, entries: Iterable[Subscribed]) -> None:
        """Reroute partitions, and forget their state even if they keep their leader."""
        for entry in entries:
            self._unassign(entry)
            self._services.plan_cache.forget(self._number, entry)
            self._unrouted[entry] = None

    async def _assign(self, index: RouteIndex, may_read: Callable[[str], bool]) -> None:
        topics, self._unresolved = self._unresolved, {}
        for topic in topics:
            self._resolve(index, topic, may_read)
            if self._steps >= _STEP:
                await self._let_others_run()
        entries, self._unrouted = self._unrouted, {}
        for entry in sorted(entries, key=fetch_order):
            self._route(index, entry)
            if self._steps >= _STEP:
                await self._let_others_run()
        self._refused = dict(self._refused)  # iterating over an emptied dict takes as long as over the full one

    def _resolve(self, index: RouteIndex, topic: SubscribedTopic, may_read: Callable[[str], bool]) -> None:
        key, before = topic.key, topic.route
        if isinstance(key, str):
            route, is_denied = index.table.topics.get(key), not may_read(key)
        else:
            route = index.topic_by_id(None if key is None else UUID(int=key))
            is_denied = route is not None and not may_read(route.name)
        is_replaced = before is not None and (route is None or route.topic_id != before.topic_id)
        if is_replaced or is_denied != topic.is_denied:
            self._start_over(topic.partitions.values())
        topic.route, topic.is_denied = route, is_denied
        self._steps += 1

    def _route(self, index: RouteIndex, entry: Subscribed) -> None:
        topic = entry.topic
        code, leader_id = index.leader_of(topic.route, entry.position.partition)
        if topic.is_denied:
            code = ErrorCode.topic_authorization_failed
        elif topic.route is None and self.uses_topic_ids:
            code = ErrorCode.unknown_topic_id
        self._steps += 1
        if code is _NO_ERROR and leader_id == entry.leader_id:
            return
        self._unassign(entry)
        if code is not _NO_ERROR:
            self._refused[entry] = code
            return
        if leader_id not in self._leaders:
            self._leaders[leader_id] = LeaderReads(self._context, leader_id, self.changed)
        self._leaders[leader_id].add(entry)

    def _unassign(self, entry: Subscribed) -> None:
        if entry.leader_id == NO_LEADER:
            self._refused.pop(entry, None)
        else:
            self._leaders[entry.leader_id].remove(entry)
