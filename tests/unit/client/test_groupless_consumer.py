"""The groupless consumer, on random logs of interleaved transactions."""

from random import Random
from types import SimpleNamespace

import pytest

from raylog.client.cluster import Cluster
from raylog.client.groupless_consumer import GrouplessConsumer
from raylog.client.topic_fetcher import Fetched, TopicFetcher
from raylog.protocol.batches.batch import TRANSACTIONAL, assigned, headers, read_header
from raylog.protocol.batches.markers import EndMarker, encode_marker
from raylog.protocol.batches.records import Record, encode_batch

CLUSTER = Cluster(bootstrap="", timeout_s=60)


def random_log(rng, monkeypatch):
    """Serve a log with compaction gaps, a few batches at a time. Return the records' offsets."""
    batches, stored, end = [], [], 0
    for _ in range(40):
        producer = rng.randrange(-1, 3)
        if producer >= 0 and rng.random() < 0.3:
            is_commit = rng.random() < 0.5
            batches.append(assigned(encode_marker(EndMarker(producer, 0, 0, is_commit), 0), end, 0))
            end += 1
            continue
        offsets = sorted(rng.sample(range(end, end + 4), rng.randint(1, 4)))
        records, flags = [Record(offset=offset) for offset in offsets], TRANSACTIONAL * (producer >= 0)
        batches.append(encode_batch(records, base_offset=end, producer_id=producer, attributes=flags))
        stored += offsets
        end = offsets[-1] + 1

    def fetch(_, offsets, wait_s=0):
        left = [batch for batch in batches if read_header(batch).last_offset >= offsets[0]]
        data = b"".join(left[: rng.randint(1, 5)])
        return {0: Fetched(data, list(headers(data)), end, [])}

    monkeypatch.setattr(TopicFetcher, "fetch", fetch)
    return stored


@pytest.mark.parametrize("seed", range(10))
def test_any_range_is_read_exactly(seed, monkeypatch):
    rng = Random(seed)
    stored = random_log(rng, monkeypatch)
    begin = rng.randrange(30)
    wanted = [offset for offset in stored if offset >= begin][: rng.randint(1, 80)]
    consumer = GrouplessConsumer(CLUSTER, "t", read_committed=False, resets_to_earliest=True)
    consumer.assign([SimpleNamespace(partition=0, offset=begin)])
    printed = []
    while len(printed) < len(wanted):
        printed += [message.offset() for message in consumer.consume(min(3, len(wanted) - len(printed)), 0)]
    assert printed == wanted
