"""WAL classes by URL: what each parameter sets, and one clear sentence for each mistake."""

import os
from contextlib import nullcontext
from pathlib import Path
from random import Random
from unittest.mock import AsyncMock

import pytest

from raylog.model.errors import InvalidError, RetryError
from raylog.model.ids import LeaderId, LogEpoch
from raylog.model.runtime.clock import SystemClock
from raylog.storage.stores.retrying_store import RetryingStore
from raylog.storage.stores.store_url import open_store
from raylog.storage.wals import wal_class
from raylog.storage.wals.file_wal import FileWal
from raylog.storage.wals.object_wal import ObjectWal
from raylog.storage.wals.wal_class import check_buckets, object_wals, open_wal, parse_wal_class


def test_a_file_class_with_all_its_parameters() -> None:
    made = parse_wal_class(
        "fast",
        "file:///mnt/wal%20disk?capacity=1GiB&segment=8MiB&flush_interval_ms=5000&flush_bytes=32MiB&inline_commit_ms=0&inline_commit_bytes=4KiB",
    )
    assert made.kind == "file" and made.mount == Path("/mnt/wal disk")
    assert made.limits.capacity_bytes == 1 << 30 and made.limits.segment_bytes == 8 << 20
    assert made.limits.inline_commit_ms_max == 0 and made.limits.inline_commit_bytes_max == 4 << 10
    assert made.flush_policy.interval_ms == 5000 and made.flush_policy.max_bytes == 32 << 20
    assert not made.flush_policy.immediate


def test_the_defaults() -> None:
    file = parse_wal_class("file", "file:///mount")
    assert (file.limits.capacity_bytes, file.limits.segment_bytes) == (8 << 30, 64 << 20)
    assert (file.flush_policy.interval_ms, file.flush_policy.max_bytes) == (10_000, 64 << 20)
    cheap = parse_wal_class("object", "object:")
    assert (cheap.flush_policy.interval_ms, cheap.flush_policy.max_bytes) == (250, 8 << 20)
    assert cheap.flush_policy.immediate


def test_an_object_class_for_express() -> None:
    assert parse_wal_class("express", "object:?interval_ms=15&max_bytes=4MiB").flush_policy.interval_ms == 15


def test_a_class_in_directory_buckets() -> None:
    buckets = tuple(f"s3://raylog-{name}--use1-az{zone}--x-s3" for name, zone in zip("abc", "456", strict=True))
    assert parse_wal_class("swift", f"zones:{','.join(buckets)}").buckets == buckets
    assert parse_wal_class("swift", f"zones:{', '.join(buckets)}").buckets == buckets


async def test_buckets_that_overwrite_are_refused_and_one_that_is_away_is_not(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    classes = {"object": "object:", "swift": f"zones:{tmp_path}/a,{tmp_path}/b,{tmp_path}/c"}
    monkeypatch.setattr(RetryingStore, "put_if_absent", AsyncMock(side_effect=RetryError("away")))
    await check_buckets(classes, SystemClock(), Random(0))
    assert f"{tmp_path}/a does not respond, so it was not tested. away" in caplog.text
    monkeypatch.setattr(RetryingStore, "put_if_absent", RetryingStore.put)
    with pytest.raises(InvalidError, match="overwrites objects"):
        await check_buckets(classes, SystemClock(), Random(0))


@pytest.mark.parametrize(("zones", "is_safe"), [("456", True), ("454", False), ("44556", True), ("44456", False)])
async def test_a_class_that_would_not_survive_a_zone_is_refused(
    zones: str, is_safe: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(wal_class, "open_store", lambda _, **options: open_store("memory://", **options))
    buckets = ",".join(f"s3://wal-{number}--use1-az{zone}--x-s3" for number, zone in enumerate(zones))
    with nullcontext() if is_safe else pytest.raises(InvalidError, match="'swift' are in the zone use1-az4"):
        await check_buckets({"swift": f"zones:{buckets}"}, SystemClock(), Random(0))


@pytest.mark.parametrize("url", ["file:///wal", "zones:s3://a,s3://b,s3://c"])
def test_only_an_object_wal_may_be_named_object(url: str) -> None:
    wal_class.require_safe_classes({"object": "object:?interval_ms=15", "fast": url})
    with pytest.raises(InvalidError, match="declare it under another name"):
        wal_class.require_safe_classes({"object": url})


def test_a_class_in_several_buckets() -> None:
    made = parse_wal_class("swift", "zones:s3://a,s3://b?region=eu-west-1,s3://c/wal?region=us-east-1&interval_ms=2")
    regions = ("us-east-1", "eu-west-1", "us-east-1")
    assert made.buckets == tuple(
        f"s3://{place}?region={region}" for place, region in zip(("a", "b", "c/wal"), regions, strict=True)
    )
    assert made.zone_limits.interval_s == 0.002


@pytest.mark.parametrize(
    ("name", "url", "says"),
    [
        ("Fast", "object:", "lower-case"),
        ("fast", "/mnt/wal", "file:///"),
        ("fast", "nfs://server/export", "must begin with"),
        ("fast", "file://host/mount", "absolute path"),
        ("fast", "file:relative", "absolute path"),
        ("fast", "file:///m?segmnt=1MiB", "valid parameters are capacity, segment"),
        ("fast", "file:///m?segment=1M", "segment='1M'"),
        ("fast", "file:///m?segment=10KiB", "the minimum is 1MiB"),
        ("fast", "file:///m?capacity=100MiB", "needs at least 256MiB"),
        ("fast", "file:///m?capacity=256MiB&segment=128MiB", "four segments"),
        ("fast", "file:///m?flush_bytes=1KiB", "64KiB"),
        ("fast", "file:///m?flush_interval_ms=0", "flush_interval_ms='0'"),
        ("fast", "file:///m?inline_commit_ms=nan", "inline_commit_ms='nan'"),
        ("fast", "file:///m?label=", "label=''"),
        ("fast", "file:///m?resource=two+words", "valid Ray resource name"),
        ("fast", "file:///m?label=disk&resource=disk", "use only one of them"),
        ("swift", "zones:s3://a,s3://b", "three or five different buckets"),
        ("swift", "zones:s3://a,s3://b,s3://a", "three or five different buckets"),
        ("swift", "zones:s3://a,s3://b,s3://a/other?region=eu-west-1", "three or five different buckets"),
        ("swift", "zones:/mnt/a,/mnt/b,file:///mnt/a/", "three or five different buckets"),
        ("swift", "zones:a,b,c", "write 'a' as s3://bucket"),
        ("swift", "zones:s3://a,s3://b,memory://", "write 'memory://' as s3://bucket"),
        ("swift", "zones:s3://a,,s3://c", "URL is empty"),
        ("swift", "zones:s3://a,tape://b,s3://c", "Unknown store type 'tape'"),
        ("swift", "zones:s3://a,s3://b,s3://c?interval_ms=soon", "interval_ms='soon'"),
        ("swift", "zones:s3://a,s3://b,s3://c?segment=1MiB", "option 'segment'"),
        ("cheap", "object://bucket", "own bucket"),
        ("cheap", "object:?interval_ms=soon", "interval_ms='soon'"),
    ],
)
def test_a_mistake_is_one_sentence_that_names_it(name: str, url: str, says: str) -> None:
    with pytest.raises(InvalidError) as caught:
        parse_wal_class(name, url)
    sentence = str(caught.value)
    assert says in sentence and name in sentence and sentence.endswith(".") and "\n" not in sentence


def test_a_class_says_which_nodes_have_its_mount() -> None:
    assert parse_wal_class("fast", "file:///m?label=raylog.io/disk&segment=1MiB").label == "raylog.io/disk"
    assert parse_wal_class("fast", "file:///m?resource=nfs").resource == "nfs"
    everywhere = parse_wal_class("fast", "file:///m")
    assert (everywhere.label, everywhere.resource) == ("", "")


@pytest.mark.parametrize(
    ("text", "size_bytes"),
    [("4096", 4096), ("1KiB", 1024), ("64 MiB", 64 << 20), ("2GiB", 2 << 30), ("7B", 7), ("1.5MB", 1_500_000)],
)
def test_sizes(text: str, size_bytes: int) -> None:
    assert parse_wal_class("wal", f"object:?early_bytes={text}").flush_policy.early_bytes == size_bytes


async def test_a_class_opens_its_leaders_wal(tmp_path: Path) -> None:
    file = open_wal(parse_wal_class("file", tmp_path.as_uri()), LeaderId(12), clock=SystemClock())
    assert isinstance(file, FileWal)
    await file.open(LogEpoch(1))
    await file.close()
    assert os.listdir(tmp_path) == ["leader-000012"]
    assert isinstance(open_wal(parse_wal_class("object", "object:"), LeaderId(1), clock=SystemClock()), ObjectWal)


@pytest.mark.parametrize("query", ["", "?latency=s3-standard"])
@pytest.mark.parametrize(
    ("url", "is_local"), [("b", True), ("file:///b", True), ("memory://", True), ("s3://b", False)]
)
def test_puts_are_free_in_a_local_bucket_without_a_latency_model(url, is_local, query):
    wal = open_wal(parse_wal_class("w", "object:"), LeaderId(1), clock=SystemClock(), store_url=url + query)
    assert wal.flush_policy.has_free_puts == (is_local and not query)
    assert object_wals({"w": "object:"}, "w", url + query)[""] == wal.flush_policy
