"""The step that lets retention or log cleaning remove records. At all other times, topics keep everything.

Timing and the sizes of segments decide what is removed. So Kafka gets a segment for each batch, with which it removes
all that its rules allow, and Raylog must keep every record that Kafka keeps. Under settings for which the sizes do not
matter, Raylog must also remove every record that Kafka removes.
"""

import time

from raylog.protocol.batches.records import Record
from tests.differential.batches import Batch
from tests.differential.client import Client, attempts
from tests.differential.kafka import MAINTENANCE_MS
from tests.differential.logs import COMMITTED, UNCOMMITTED, Logs, read_log
from tests.differential.messages import Message
from tests.differential.pair import Diverged, Pair
from tests.differential.producers import Producers
from tests.differential.settings import DAY_MS, HOUR_MS, INT_MAX, KEEP_EVERYTHING, LONG_MAX
from tests.differential.topics import Topic, Topics

_ACCEPT_EVERYTHING = {"max.message.bytes": str(INT_MAX), "message.timestamp.before.max.ms": str(LONG_MAX)}

Records = dict[tuple[int, int, int], Message]
"""By partition, isolation level and offset."""


class Removal:
    def __init__(self, pair: Pair, topics: Topics, producers: Producers, logs: Logs) -> None:
        self._pair = pair
        self._rng = pair.rng
        self._topics = topics
        self._producers = producers
        self._logs = logs

    def remove(self) -> None:
        topic = self._topics.current(self._topics.place()[0])
        if topic.name in self._topics.live and topic.ends.total() >= 15:
            self._remove_from(topic)

    def remove_from_all(self) -> None:
        for topic in self._topics.live.values():
            self._remove_from(topic)

    def _remove_from(self, topic: Topic) -> None:
        sizes_may_differ = topic.was_recompressed or "compression.type" in topic.settings
        if not topic.can_remove or (sizes_may_differ and "retention.bytes" in topic.removal):
            return
        self._logs.compare(topic)
        self._topics.configure(topic, _ACCEPT_EVERYTHING)
        self._pair.subject.flush()
        before = _records(self._pair.raylog, topic)
        for partition in range(topic.partitions):  # Kafka does not clean its last segment
            key = b"last-%d" % topic.ends[partition]
            record = Record(key=key, value=b"", timestamp_ms=-1 if topic.times == "none" else 1)
            self._producers.send(topic, partition, Batch(records=(record,)))
        topic.removal = topic.removal or self._draw_settings(topic)
        self._topics.configure(topic, topic.removal)
        self._pair.subject.maintain()
        if self._rng.random() < 0.5:
            self._pair.disturb()
        time.sleep(3 * MAINTENANCE_MS / 1000)  # if Kafka needs longer, the check is only weaker
        self._check(topic, before)
        self._topics.configure(topic, KEEP_EVERYTHING | {"max.compaction.lag.ms": str(LONG_MAX)})

    def _draw_settings(self, topic: Topic) -> dict[str, str]:
        rng = self._rng
        # The age of a record without a timestamp depends on the other records in its segment.
        ages_ms = (LONG_MAX,) if topic.times == "odd" else (*[HOUR_MS] * 4, DAY_MS, 2**31, LONG_MAX)
        by_time = {"cleanup.policy": "delete", "retention.ms": rng.choice(ages_ms)}
        sizes_bytes = (0, 0, 1, 2**32, LONG_MAX) if topic.was_recompressed else (0, 1, 500, 2000)
        by_size = {"cleanup.policy": "delete", "retention.bytes": rng.choice(sizes_bytes)}
        lag_ms = rng.choice((0, rng.choice(ages_ms)))
        by_key = {
            "cleanup.policy": rng.choice(("compact", "compact,delete")),
            "min.cleanable.dirty.ratio": 0,
            "min.compaction.lag.ms": lag_ms,
            "max.compaction.lag.ms": rng.choice((max(1, lag_ms), LONG_MAX)),
            "delete.retention.ms": rng.choice((0, 1, DAY_MS, LONG_MAX - 1, LONG_MAX)),
        }
        return {name: str(value) for name, value in rng.choice((by_time, by_size, by_key, by_key, by_key)).items()}

    def _check(self, topic: Topic, before: Records) -> None:
        pair = self._pair
        pair.comparisons += 1
        raylog = _records(pair.raylog, topic)
        for _ in attempts():
            kafka = _records(pair.kafka, topic)
            lost = [place for place in kafka.keys() - raylog.keys() if _must_stay(topic, place, kafka, raylog)]
            if not lost:
                break
        pair.trace(f"Of {len(before)} records read, Kafka has {len(kafka)} and Raylog {len(raylog)}.")
        expected = before | kafka
        faults = {
            "has lost": lost,
            "has changed": [place for place, record in raylog.items() if expected.get(place, record) != record],
            "wrongly keeps": [
                place for place in raylog.keys() - kafka.keys() if _must_go(topic, place, before, raylog)
            ],
        }
        for fault, places in faults.items():
            if places:
                pair.trace(f"    Before: {before}\n    Kafka:  {sorted(kafka)}\n    Raylog: {sorted(raylog)}")
                pair.report(f"Raylog {fault} (partition, isolation, offset) {sorted(places)} under {topic.removal}")
                raise Diverged


def _must_stay(topic: Topic, place: tuple[int, int, int], kafka: Records, raylog: Records) -> bool:
    """An expired tombstone may go at any time, provided that no older record of its key stays."""
    if kafka[place]["value"] is not None or topic.removal.get("delete.retention.ms") not in ("0", "1"):
        return True
    key = kafka[place]["key"]
    return any(other[:2] == place[:2] and other < place and record["key"] == key for other, record in raylog.items())


def _must_go(topic: Topic, place: tuple[int, int, int], before: Records, raylog: Records) -> bool:
    """An open transaction protects the other records of its segment, and tombstones need further cleanings."""
    partition = place[0]
    is_stable = (partition, COMMITTED, topic.ends[partition] - 1) in raylog
    is_cleaned = topic.removal.get("min.compaction.lag.ms") == "0" and raylog[place]["value"] is not None
    # Undated records age differently, and a new record that DeleteRecords has removed still protects its segment.
    is_dated = topic.times in ("ordinary", "backfill") and (partition, UNCOMMITTED, 0) in before
    is_expired = is_dated and "retention.ms" in topic.removal
    return is_stable and (is_cleaned or is_expired or topic.removal.get("retention.bytes") == "0")


def _records(client: Client, topic: Topic) -> Records:
    return {
        (partition, isolation, record["offset"]): record
        for partition in range(topic.partitions)
        for isolation in (UNCOMMITTED, COMMITTED)
        for batch in read_log(client, topic, partition, isolation)
        if not batch["is_control"]
        for record in batch["contents"]
    }
