"""A leader with uploaded batches keeps its newest slots, with each batch at its position in the stored slot."""

from types import SimpleNamespace

from raylog.leader.read.recent_slots import RecentSlots
from raylog.storage.slot_format import RECORD_BYTES

BODY = [b"abc", b"d", b"efghij"]


def cut(referenced_bytes):
    return SimpleNamespace(body=BODY, body_bytes=10, draft=SimpleNamespace(referenced_bytes=referenced_bytes))


def test_every_range_has_the_stored_bytes():
    slots, stored = RecentSlots(10), bytes(RECORD_BYTES) + b"".join(BODY)
    slots.keep(7, cut(1))
    for start in range(len(stored) + 2):
        for length in (1, 3, 5, 1000):
            assert b"".join(slots.read(7, start, length)) == stored[start : start + length]


def test_slots_are_kept_from_the_first_upload_on_and_within_the_limit():
    slots, kept = RecentSlots(25), []
    for number in range(4):
        slots.keep(number, cut(referenced_bytes=int(number == 1)))
        kept.append([each for each in range(4) if slots.read(each, 0, 1)])
    assert kept == [[], [1], [1, 2], [2, 3]]
