"""The encoders of OffsetCommit write the general codec's bytes, for every request that a gateway can decode."""

from dataclasses import replace
from itertools import repeat
from random import Random
from typing import Any
from uuid import UUID

import pytest
from kio.schema.errors import ErrorCode

from raylog.model.errors import InvalidError
from raylog.protocol.commit_codec import LEADER_VERSION, encode_commit, encode_success
from raylog.protocol.kafka.offsets import OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic
from raylog.protocol.refusals import commit_response
from raylog.protocol.wire import encode_request, encode_response, read_request, request_head, with_header

each_version = pytest.mark.parametrize("version", range(2, 11))


def random_frame(rng: Random, version: int, counts: tuple[int, ...]) -> bytes:
    def text() -> str:
        return rng.choice("aé🙂") * rng.choice((0, 1, 2, 5, 126, 127))

    def number(bits: int) -> int:
        return rng.getrandbits(bits) - 2 ** (bits - 1)

    def partition() -> OffsetCommitRequestPartition:
        return OffsetCommitRequestPartition(
            partition_index=number(32),
            committed_offset=number(64),
            committed_leader_epoch=number(32),
            committed_metadata=rng.choice((None, "", text())),
        )

    def topic() -> OffsetCommitRequestTopic:
        partitions = tuple(partition() for _ in range(rng.choice(counts)))
        return OffsetCommitRequestTopic(name=text(), topic_id=UUID(int=rng.getrandbits(128)), partitions=partitions)

    request = OffsetCommitRequest(
        group_id=text(),
        generation_id_or_member_epoch=number(32),
        member_id=text(),
        group_instance_id=rng.choice((None, text())),
        topics=tuple(topic() for _ in range(rng.randrange(4))),
    )
    return b"".join(encode_request(request, correlation_id=1, version=version))[4:]


def general_success(request: Any, version: int) -> bytes:
    return b"".join(encode_response(1, commit_response(request, repeat(ErrorCode.none)), version))[8:]


def assert_same_bytes(request: Any, version: int) -> None:
    names = [f"{place}:{topic.name}" for place, topic in enumerate(request.topics)]
    topics = tuple(replace(topic, name=name) for topic, name in zip(request.topics, names, strict=True))
    renamed = replace(request, topics=topics)
    general = encode_request(renamed, correlation_id=7, client_id="c", version=LEADER_VERSION)
    assert with_header(8, LEADER_VERSION, encode_commit(request, names), "c", 7) == [b"".join(general)]
    assert encode_success(LEADER_VERSION, request.topics, names) == general_success(renamed, LEADER_VERSION)
    assert encode_success(version, request.topics) == general_success(request, version)


@each_version
def test_random_commits(version: int) -> None:
    rng = Random(version)
    for _ in range(20):
        frame = random_frame(rng, version, (0, 1, 6, 126, 127))
        assert_same_bytes(read_request(frame, request_head(frame)), version)


@each_version
def test_a_damaged_commit_is_rejected_or_encoded_alike(version: int) -> None:
    rng, rejected, rounds = Random(version), 0, 150
    for _ in range(rounds):
        frame = random_frame(rng, version, (1, 3))
        head = request_head(frame)
        at = rng.randrange(head.body_start, len(frame))
        damaged = frame[:at] + rng.choice((b"", b"\0", b"\xff", b"\1\5\1x", rng.randbytes(1))) + frame[at + 1 :]
        try:
            request = read_request(damaged, head)
        except InvalidError:
            rejected += 1
        else:
            assert_same_bytes(request, version)
    assert 0 < rejected < rounds
