"""The size and price of a regional file system, and the bytes that the relay moves to it."""

from dataclasses import replace

import pytest

from raylog.costs.bill import MONTH_S, ROOT_VOLUME_GIB, Load
from raylog.costs.file_systems import FileUse, provision
from raylog.costs.needs import Setup, cheapest
from raylog.costs.prices import SHIPPED, Machine, load
from raylog.model.errors import InvalidError
from raylog.model.limits.units import KIB, MIB
from raylog.storage.wals.wal_class import parse_wal_class

US = load().region("aws", "us-east-1")
KNOWN = Load(peak_mib_s=300, average_mib_s=300, fanout=2, retention_s=72 * 3600, zones=3, compression=0.2)
ZONES = "zones:s3://a,s3://b,s3://c"
X86 = US.machine("c6in.xlarge")


def priced(asked=KNOWN, wal="file:///wal", machine=X86, **changed):
    setup = replace(Setup(file_system="openzfs", relay=True), **changed)
    return cheapest(asked, replace(US, machines=(machine,)), parse_wal_class("wal", wal), setup)


def for_files(bill):
    return next(line.dollars for line in bill.lines if line.cause == "file system")


@pytest.mark.parametrize(
    ("key", "written_mb_s", "read_mb_s", "count", "mb_s"),
    [
        ("openzfs", 0, 0, 1, 160),
        ("openzfs", 543, 0, 1, 1280),
        ("openzfs", 545, 0, 1, 2560),
        ("openzfs", 100, 1200, 1, 1280),
        ("openzfs", 4000, 0, 2, 5120),
        ("efs", 75, 30, 1, 100),
        ("efs", 3400, 0, 2, 2000),
        ("efs-elastic", 4000, 4000, 1, 0),
    ],
)
def test_the_throughput_covers_disks_and_network_with_headroom(key, written_mb_s, read_mb_s, count, mb_s):
    size = provision(US.file_system(key), FileUse(written_mb_s * 1e6, read_mb_s * 1e6))
    assert (size.count, size.mb_s) == (count, mb_s)
    assert any("split the load" in warning for warning in size.warnings()) == (count > 1)


@pytest.mark.parametrize(
    ("writes_hz", "count", "mb_s", "gib", "iops"),
    [
        (1600, 1, 160, 64, 3200),
        (3125, 1, 160, 125, 6250),
        (3126, 1, 320, 126, 6252),
        (76_800, 1, 5120, 3072, 153_600),
        (150_000, 1, 7680, 6000, 300_000),
        (150_001, 2, 5120, 3001, 150_001),
    ],
)
def test_the_tier_and_the_storage_allow_the_iops(writes_hz, count, mb_s, gib, iops):
    size = provision(US.file_system("openzfs"), FileUse(writes_hz=writes_hz))
    assert (size.count, size.mb_s, size.gib, size.iops) == (count, mb_s, gib, iops)


def test_a_price_file_without_limits_of_iops_sizes_by_bytes_alone(tmp_path):
    text = SHIPPED.read_text(encoding="utf-8").replace("iops_per_mb_s_max", "#").replace("iops_per_gib_max", "#")
    (tmp_path / "prices.toml").write_text(text, encoding="utf-8")
    size = provision(load(tmp_path / "prices.toml").region("aws").file_system("openzfs"), FileUse(writes_hz=76_800))
    assert (size.mb_s, size.gib, size.iops) == (160, 64, 153_600)


@pytest.mark.parametrize(
    ("use", "dollars"),
    [
        (FileUse(), 160 * 0.87 + 64 * 0.18 + (2000 - 192) * 0.024),
        (FileUse(500e6, 500e6, 8000, 160 << 30), 1280 * 0.87 + 320 * 0.18 + (16_000 - 960) * 0.024),
        (FileUse(stored_bytes=800 << 30), 160 * 0.87 + 1000 * 0.18),
    ],
)
def test_openzfs_bills_throughput_storage_and_further_iops(use, dollars):
    assert provision(US.file_system("openzfs"), use).dollars == pytest.approx(dollars)


@pytest.mark.parametrize(
    ("options", "written", "read", "crossing"),
    [
        ({}, 5 / 3, 17 / 9, 0),
        ({"wal": ZONES}, 17 / 9, 17 / 9, 0),
        ({"wal": "object:"}, 0, 0, 0),
        ({"wal": "object:", "asked": replace(KNOWN, peak_mib_s=3, average_mib_s=3)}, 2 / 3, 2 / 3, 0),
        ({"asked": replace(KNOWN, fanout=0)}, 5 / 3, 2 / 3, 0),
        ({"asked": replace(KNOWN, zones=1)}, 1, 0, 0),
        ({"relay": False}, 1, 0, 16 / 9),
        # Each write of the WAL reads a block of its fence.
        ({"batch_bytes": 2 * KIB, "asked": replace(KNOWN, peak_mib_s=0.75, average_mib_s=0.75)}, 1, 2, 17 / 9),
    ],
)
def test_each_byte_takes_the_file_system_or_a_socket(options, written, read, crossing):
    need, asked = priced(**{"batch_bytes": MIB} | options).need, options.get("asked", KNOWN)
    assert [each / MIB / asked.average_mib_s for each in need.files[:2]] == pytest.approx([written, read], abs=0.01)
    assert need.crossing_gib / asked.month_gib == pytest.approx(crossing, abs=0.04)
    assert any("over sockets" in warning for warning in need.warnings) == bool(crossing)
    assert need.volume_gib == need.nodes * ROOT_VOLUME_GIB


def test_provisioned_throughput_is_billed_for_the_peak_and_elastic_throughput_on_average():
    uneven = replace(KNOWN, average_mib_s=100)
    assert for_files(priced(uneven)) == for_files(priced())
    elastic = priced(uneven, file_system="efs-elastic", batch_bytes=MIB)
    files, gib = elastic.need.files, elastic.need.file_system.gib
    assert files.written_bytes_s == pytest.approx(priced(batch_bytes=MIB).need.files.written_bytes_s / 3)
    for_bytes = (0.06 * files.written_bytes_s + 0.03 * files.read_bytes_s) * MONTH_S / 2**30
    assert for_files(elastic) == pytest.approx(for_bytes + 0.3 * gib)


@pytest.mark.parametrize(("key", "writes_hz_max"), [("efs", 25_000), ("efs-elastic", 50_000)])
def test_more_writes_than_the_file_system_allows_get_a_warning(key, writes_hz_max):
    for writes_hz in (writes_hz_max, writes_hz_max + 1):
        warnings = provision(US.file_system(key), FileUse(writes_hz=writes_hz)).warnings()
        assert any("writes a second" in warning for warning in warnings) == (writes_hz > writes_hz_max)


@pytest.mark.parametrize(("mib_s", "warns"), [(300, False), (9000, True)])
def test_the_estimate_passes_that_warning_on(mib_s, warns):
    asked = replace(KNOWN, peak_mib_s=mib_s, average_mib_s=mib_s)
    warnings = priced(asked, file_system="efs-elastic", batch_bytes=128 * KIB).need.warnings
    assert any("writes a second" in warning for warning in warnings) == warns


def test_a_shared_wal_needs_network_bandwidth_instead_of_volumes():
    def nodes(network_mib_s, file_system):
        machine = Machine(name="large", cpus=256, network_mib_s=network_mib_s, hour=1)
        return priced(machine=machine, file_system=file_system, relay=False).need.nodes

    assert nodes(100_000, "openzfs") < nodes(100_000, None)
    assert nodes(100, "openzfs") > nodes(100, None)


@pytest.mark.parametrize(
    ("old", "new", "sentence"),
    [
        ("tiers_mb_s = [", "tiers_mb_s = 160 #", "'openzfs': 'tiers_mb_s' is not a list of numbers"),
        ("tiers_mb_s = [", "tiers_mb_s = [-1, ", "must be a non-negative number"),
        ("tiers_mb_s = [", "tiers_mb_s = [0] #", "openzfs has no throughput"),
        ("iops_per_gib_max = ", "iops_per_gib_max = 0 #", "openzfs allows no IOPS: raise its 'iops_per_gib_max'"),
        ('name = "EFS Elastic"', "", "'efs-elastic' has no 'name'"),
    ],
)
def test_an_invalid_file_system_in_the_price_file_is_named(tmp_path, old, new, sentence):
    (tmp_path / "prices.toml").write_text(SHIPPED.read_text(encoding="utf-8").replace(old, new), encoding="utf-8")
    with pytest.raises(InvalidError, match=sentence):
        load(tmp_path / "prices.toml").region("aws")
