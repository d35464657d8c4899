"""A faulty producer's stored batch neither stops the log's readers nor affects other records."""

from dataclasses import replace

import pytest

from raylog.bucket.record_table import record_tables
from raylog.leader.links.failback.steps import Visible, acceptable, joined, steps
from raylog.leader.maintenance.head_trim import first_batch_from
from raylog.model.errors import CorruptError
from raylog.protocol.batches.batch import read_header
from raylog.protocol.batches.compression import GZIP
from raylog.protocol.batches.records import Record, decode_records, encode_batch, read_pairs, stored_records
from tests.harness.damaged_batches import DAMAGES, MALFORMED, MISNUMBERED, damaged
from tests.unit.bucket.test_record_table import log_range, rows
from tests.unit.leader.maintenance.test_cleaning import COMPACTED, LIMITS, clean, cluster, put, read  # noqa: F401
from tests.unit.protocol.test_batch_checks import accepted


def batch(*offsets):
    records = [Record(key=b"%c" % (ord("a") + at), value=b"old", offset=at) for at in offsets]
    return encode_batch(records, base_offset=offsets[0])


@pytest.mark.parametrize("wal_url", ["object:?interval_ms=1"])
@pytest.mark.parametrize("keys_max", [1, 1000])
@pytest.mark.parametrize("damage", ["truncated", "stream cut short", *MISNUMBERED])
async def test_cleaning_continues_and_keeps_the_latest_values(cluster, kit, monkeypatch, damage, keys_max):  # noqa: F811
    monkeypatch.setattr("raylog.partition.partition.check_batch", lambda *_: None)  # as before the topic was compacted
    cluster.limits = replace(LIMITS, compaction=replace(LIMITS.compaction, cleaning_keys_max=keys_max))
    client, faulty = await cluster.lead(kit.assignment(**COMPACTED)), damaged(batch(0, 1, 2), damage, GZIP)
    await client.ask(kit.produce_request({0: faulty}))
    for entries, offsets in (("ckk z", [3, 5, 6]), ("k k k k k z", [3, 11, 12])):
        await put(cluster, client, kit, entries)
        assert await clean(cluster) == 1
        assert [offset for offset, _, _ in await read(cluster, client, kit, 3)] == offsets
    first = await cluster.records_of(client, await client.ask(kit.fetch_request({0: 0})))
    if damage in MISNUMBERED:
        assert [(record.offset, record.key) for record in decode_records(first)] == [(0, b"a"), (1, b"b")]
    else:
        assert first[16 : len(faulty)] == faulty[16:]


@pytest.mark.parametrize(("damage", "kept"), [("truncated", []), ("offset too high", [(1, b"b"), (2, b"c")])])
def test_erasure_removes_the_deleted_part_of_the_batch(damage, kept):
    cut, _ = first_batch_from(damaged(batch(0, 1, 2), damage, GZIP, place=0) + batch(3), 1)
    assert (read_header(cut).base_offset, read_header(cut).last_offset) == (1, 2)
    assert [(record.offset, record.key) for record in decode_records(cut)] == kept


@pytest.mark.parametrize(
    ("written", "damage", "expected"),
    [
        ((0, 1, 2), "offset too high", [0, 1, 2]),
        ((0, 1, 2), "offset repeated", [0, 1, 2]),
        ((0, 2, 4, 7), "offset too high", [0, 5, 6, 7]),
        ((0, 1, 4, 7), "offset repeated", [0, 1, 4, 7]),
    ],
)
def test_all_readers_give_each_record_its_own_offset_within_the_batch(written, damage, expected):
    faulty = damaged(batch(*written), damage, GZIP, place=1)
    assert [record.offset for record in stored_records(faulty, read_header(faulty))] == expected
    assert [offset for offset, _, _ in read_pairs(faulty, read_header(faulty))] == expected
    table = rows(record_tables([(log_range(0, 20), [faulty + batch(8, 11)])]))
    assert [row["offset"] for row in table] == [*expected, 8, 11]


@pytest.mark.parametrize("damage", DAMAGES)
def test_a_table_reports_the_batch_or_has_the_other_records(damage):
    try:
        table = rows(record_tables([(log_range(0, 9), [batch(0) + damaged(batch(1, 2), damage) + batch(3)])]))
    except CorruptError:
        assert damage not in MISNUMBERED
    else:
        assert [(row["offset"], row["key"]) for row in table if row["offset"] != 2] == [(0, b"a"), (1, b"b"), (3, b"d")]


@pytest.mark.parametrize("damage", DAMAGES)
def test_a_source_cluster_accepts_what_is_replicated_back(damage):
    batches, malformed = acceptable(batch(0) + damaged(batch(1, 2), damage, GZIP) + batch(3))
    sent = [step for step in joined(steps(batches, 0, 0, ())) if isinstance(step, Visible)]
    offsets = [step.offset + record.offset for step in sent for record in decode_records(accepted(step.records)[0])]
    is_lost = damage in (*MALFORMED, "not compressed", "stream cut short")
    assert (offsets, malformed) == (([0, 3], [1]) if is_lost else ([0, 1, 2, 3], []))
