"""Imitate the requests of librdkafka and Java clients, over TLS with SCRAM-SHA-256. An error code fails the run.

Messages are packed by hand, in one version each, because a general codec would use more CPU time than the server.
"""

import asyncio
import base64
import hashlib
import hmac
import os
import ssl
import time
from collections import Counter, deque
from collections.abc import Mapping, Sequence
from functools import cache
from random import Random
from struct import Struct, pack, unpack_from
from typing import Final, Self

from crc32c import crc32c

PARTITIONS: Final = 6
_RECORD_BYTES: Final = 200
_RECORD_COUNTS: Final = (1, 1, 2, 2, 4, 4, 5, 18)
"""The numbers of records in a batch, which give 0.26 to 3.7 KiB, and 1 KiB on average."""
FETCH_WAIT_S: Final = 0.5
HEARTBEAT_INTERVAL_S: Final = 3.0
COMMIT_INTERVAL_S: Final = 5.0
_SESSION_MS: Final = 1_800_000
"""Members stay in their groups without heartbeats while other servers are measured."""

# API keys and versions
_PRODUCE: Final = (0, 10)
_FETCH: Final = (1, 16)
_METADATA: Final = (3, 12)
_OFFSET_COMMIT: Final = (8, 9)
_FIND_COORDINATOR: Final = (10, 2)
_JOIN_GROUP: Final = (11, 4)
_HEARTBEAT: Final = (12, 3)
_SYNC_GROUP: Final = (14, 2)
_SASL_HANDSHAKE: Final = (17, 1)
_API_VERSIONS: Final = (18, 3)
_INIT_PRODUCER_ID: Final = (22, 1)
_SASL_AUTHENTICATE: Final = (36, 1)

_COORDINATOR_NOT_READY: Final = (14, 15, 16)
_MEMBER_ID_REQUIRED: Final = 79
_BACKOFF_S: Final = 0.5

_FETCH_LIMITS: Final = pack(">xiiibii", int(FETCH_WAIT_S * 1000), 1, 50 << 20, 1, 0, -1)
"""librdkafka's defaults: at least one byte, at most 50 MiB, read_committed and no session."""
_FETCH_POSITION: Final = Struct(">iiqiqix")
_FETCHED_PARTITION_COUNT: Final = 28
"""The position of the number of partitions in a Fetch response."""
_FETCHED_PARTITION: Final = Struct(">ih29x")
"""The index and error code, and the other fields before the records."""
_BATCH_START: Final = Struct(">qi11xi")
"""The base offset, the length and the last offset delta."""
_PRODUCED_PARTITION: Final = Struct(">ihq19x")
"""The index, error code and base offset."""
_COMMITTED_PARTITION: Final = Struct(">4xhx")
"""The error code."""


class Topic:
    def __init__(self, name: str, topic_id: bytes, partitions: int = PARTITIONS) -> None:
        self.name, self.topic_id = name, topic_id
        self.ends = [0] * partitions
        """The offset after each partition's last acknowledged record."""
        self.produce_start = pack(">xxhi", -1, 30_000) + b"\2" + _compact(name)


class Connection(asyncio.Protocol):
    """The connection of a client that uses one topic."""

    _transport: asyncio.Transport

    def __init__(self, topic: Topic, rng: Random, client_id: str = "") -> None:
        self.topic, self._rng = topic, rng
        self._client_id = _string(client_id or f"app-{topic.name}")
        self._loop = asyncio.get_running_loop()
        self._waiting: deque[asyncio.Future[bytes]] = deque()
        self._received = b""
        self._correlation_id = 0
        self._producer_id, self._sequences = -1, Counter[int]()
        self._group, self._member, self._generation = "", "", -1

    async def open(self, port: int, tls: ssl.SSLContext, settings: Mapping[str, str]) -> Self:
        """Connect, authenticate if librdkafka's ``settings`` have credentials, and request metadata."""
        self._transport, _ = await self._loop.create_connection(lambda: self, "127.0.0.1", port, ssl=tls)
        await self._call(_API_VERSIONS, b"\0" + _compact("librdkafka") + _compact("2.16.0") + b"\0")
        if "sasl.username" in settings:
            await self._call(_SASL_HANDSHAKE, _string("SCRAM-SHA-256"))
            first = f"n={settings['sasl.username']},r={os.urandom(12).hex()}"
            challenge = await self._authenticate(f"n,,{first}")
            await self._authenticate(_scram_proof(settings["sasl.password"], first, challenge))
        await self._call(_METADATA, b"\0\2" + bytes(16) + _compact(self.topic.name) + bytes(4))
        return self

    def close(self) -> None:
        self._transport.abort()

    async def produce(self) -> None:
        """Send one batch without idempotence, as librdkafka does."""
        count = self._rng.choice(_RECORD_COUNTS)
        await self._produce({self._rng.randrange(len(self.topic.ends)): _batch(count)}, count)

    async def become_idempotent(self) -> None:
        while True:
            response = await self._call(_INIT_PRODUCER_ID, pack(">hi", -1, 60_000))
            code, self._producer_id = unpack_from(">4xhq", response)
            if code not in _COORDINATOR_NOT_READY:
                return _check("InitProducerId", code)
            await asyncio.sleep(_BACKOFF_S)

    async def produce_wide(self) -> None:
        """Send an idempotent batch to every partition, as a busy Java producer does."""
        await self.produce_idempotently(range(len(self.topic.ends)), self._rng.choice(_RECORD_COUNTS))

    async def produce_idempotently(self, partitions: Sequence[int], count: int) -> list[tuple[int, int]]:
        """Send a batch of ``count`` records to each partition, and return the batches' partitions and offsets."""
        batches = {index: _batch(count, self._producer_id, self._sequences[index]) for index in partitions}
        self._sequences.update(dict.fromkeys(partitions, count))
        return await self._produce(batches, count)

    async def fetch(self, offsets: dict[int, int]) -> list[tuple[int, int]]:
        """Fetch some partitions, advance their ``offsets``, and return the partition and offset of each batch."""
        positions = [_FETCH_POSITION.pack(index, -1, at, -1, -1, 1 << 20) for index, at in offsets.items()]
        request = _FETCH_LIMITS + b"\2" + self.topic.topic_id + _array(positions) + b"\0\1\1\0"
        response = await self._call(_FETCH, request)
        _check("Fetch", *unpack_from(">5xh", response))
        _, at = _take_uvarint(response, _FETCHED_PARTITION_COUNT)
        batches = []
        for _ in offsets:
            index, code = _FETCHED_PARTITION.unpack_from(response, at)
            _check("Fetch", code)
            size, at = _take_uvarint(response, at + _FETCHED_PARTITION.size)
            end = at + max(0, size - 1)
            while at < end:
                offset, length, last = _BATCH_START.unpack_from(response, at)
                assert offset == offsets[index], f"Fetch returned offset {offset} instead of {offsets[index]}."
                offsets[index], at = offset + last + 1, at + 12 + length
                batches.append((index, offset))
            at = end + 1
        return batches

    async def join(self, group: str) -> None:
        """Become the only member of a group."""
        self._group = group
        topics = pack(">hi", 0, 1) + _string(self.topic.name)
        protocols = _string("consumer") + pack(">i", 1) + _string("range") + _bytes(topics + pack(">i", -1))
        start = _string(group) + pack(">ii", _SESSION_MS, _SESSION_MS)
        while True:
            await self._call(_FIND_COORDINATOR, _string(group) + b"\0")
            response = await self._call(_JOIN_GROUP, start + _string(self._member) + protocols)
            code, self._generation = unpack_from(">4xhi", response)
            _protocol, at = _take_string(response, 10)
            _leader, at = _take_string(response, at)
            self._member, _ = _take_string(response, at)
            if code in _COORDINATOR_NOT_READY:
                await asyncio.sleep(_BACKOFF_S)
            elif code != _MEMBER_ID_REQUIRED:
                break
        _check("JoinGroup", code)
        partitions = len(self.topic.ends)
        assignment = topics + pack(f">{partitions + 2}i", partitions, *range(partitions), -1)
        request = self._identity() + pack(">i", 1) + _string(self._member) + _bytes(assignment)
        _check("SyncGroup", *unpack_from(">4xh", await self._call(_SYNC_GROUP, request)))

    async def heartbeat(self) -> None:
        _check("Heartbeat", *unpack_from(">4xh", await self._call(_HEARTBEAT, self._identity() + b"\xff\xff")))

    async def commit(self) -> None:
        """Commit a new offset for every partition."""
        await self.commit_offsets(dict.fromkeys(range(len(self.topic.ends)), self._correlation_id))

    async def commit_offsets(self, offsets: Mapping[int, int]) -> None:
        start = b"\0" + _compact(self._group) + pack(">i", self._generation) + _compact(self._member) + b"\0\2"
        parts = [pack(">iqi", index, offset, -1) + b"\1\0" for index, offset in offsets.items()]
        response = await self._call(_OFFSET_COMMIT, start + _compact(self.topic.name) + _array(parts) + b"\0\0")
        for (code,) in _COMMITTED_PARTITION.iter_unpack(response[-2 - len(parts) * _COMMITTED_PARTITION.size : -2]):
            _check("OffsetCommit", code)

    def data_received(self, data: bytes) -> None:
        data = self._received + data
        while len(data) >= 4 and len(data) >= (end := 4 + int.from_bytes(data[:4])):
            if not (response := self._waiting.popleft()).done():
                response.set_result(data[8:end])
            data = data[end:]
        self._received = data

    def connection_lost(self, exc: Exception | None) -> None:
        for response in self._waiting:
            if not response.done():
                response.set_exception(ConnectionError("The server closed a connection."))

    def _call(self, api: tuple[int, int], body: bytes) -> asyncio.Future[bytes]:
        """Send a request. In flexible versions, the body and the response start with their header's tagged fields."""
        if self._transport.is_closing():
            raise ConnectionError("The server closed a connection.")
        self._correlation_id += 1
        rest = self._client_id + body
        self._transport.write(pack(">ihhi", 8 + len(rest), *api, self._correlation_id) + rest)
        self._waiting.append(self._loop.create_future())
        return self._waiting[-1]

    async def _authenticate(self, message: str) -> str:
        response = await self._call(_SASL_AUTHENTICATE, _bytes(message.encode()))
        _check("SaslAuthenticate", *unpack_from(">h", response))
        _error, at = _take_string(response, 2)
        return response[at + 4 : -8].decode()

    async def _produce(self, batches: Mapping[int, bytes], count: int) -> list[tuple[int, int]]:
        topic, acknowledged = self.topic, []
        parts = [pack(">i", index) + _uvarint(len(batch) + 1) + batch + b"\0" for index, batch in batches.items()]
        response = await self._call(_PRODUCE, topic.produce_start + _array(parts) + b"\0\0")
        _, first = _take_uvarint(response, 3 + len(topic.name))
        for number in range(len(parts)):
            index, code, offset = _PRODUCED_PARTITION.unpack_from(response, first + number * _PRODUCED_PARTITION.size)
            _check("Produce", code)
            topic.ends[index] = max(topic.ends[index], offset + count)
            acknowledged.append((index, offset))
        return acknowledged

    def _identity(self) -> bytes:
        return _string(self._group) + pack(">i", self._generation) + _string(self._member)


def records_in(size_bytes: int) -> int:
    """Return the number of records whose batch is closest to this size."""
    return max(1, round((size_bytes - len(_batch(0))) / len(_records(1))))


def batch_bytes(count: int) -> int:
    return len(_batch(count))


def _check(api: str, code: int) -> None:
    assert not code, f"{api} failed with error code {code}."


def _batch(count: int, producer_id: int = -1, sequence: int = -1) -> bytes:
    now_ms, epoch = int(time.time() * 1000), -1 if producer_id < 0 else 0
    rest = pack(">hiqqqhii", 0, count - 1, now_ms, now_ms, producer_id, epoch, sequence, count) + _records(count)
    return pack(">qiibI", 0, len(rest) + 9, -1, 2, crc32c(rest)) + rest


@cache
def _records(count: int) -> bytes:
    rng = Random(count)
    values = [_uvarint(2 * _RECORD_BYTES) + rng.randbytes(_RECORD_BYTES) for _ in range(count)]
    bodies = [b"\0\0" + _uvarint(2 * delta) + b"\1" + value + b"\0" for delta, value in enumerate(values)]
    return b"".join(_uvarint(2 * len(body)) + body for body in bodies)


def _scram_proof(password: str, first: str, challenge: str) -> str:
    fields = dict(part.split("=", 1) for part in challenge.split(","))
    key, last = _client_key(password, fields["s"], int(fields["i"])), f"c=biws,r={fields['r']}"
    signature = hmac.digest(hashlib.sha256(key).digest(), f"{first},{challenge},{last}".encode(), "sha256")
    return f"{last},p={base64.b64encode(bytes(map(int.__xor__, key, signature))).decode()}"


@cache
def _client_key(password: str, salt: str, iterations: int) -> bytes:
    salted = hashlib.pbkdf2_hmac("sha256", password.encode(), base64.b64decode(salt), iterations)
    return hmac.digest(salted, b"Client Key", "sha256")


def _uvarint(value: int) -> bytes:
    return bytes([value]) if value < 128 else bytes([value & 127 | 128]) + _uvarint(value >> 7)


def _array(items: Sequence[bytes]) -> bytes:
    return _uvarint(len(items) + 1) + b"".join(items)


def _compact(text: str) -> bytes:
    return _uvarint(len(text) + 1) + text.encode()


def _string(text: str) -> bytes:
    return pack(">h", len(text)) + text.encode()


def _bytes(data: bytes) -> bytes:
    return pack(">i", len(data)) + data


def _take_uvarint(data: bytes, at: int) -> tuple[int, int]:
    if data[at] < 128:
        return data[at], at + 1
    higher, end = _take_uvarint(data, at + 1)
    return higher << 7 | data[at] & 127, end


def _take_string(data: bytes, at: int) -> tuple[str, int]:
    end = at + 2 + max(0, unpack_from(">h", data, at)[0])
    return data[at + 2 : end].decode(), end
