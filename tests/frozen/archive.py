"""Writes archives of stored data, and unpacks them so that tests do not depend on their age or their first folder."""

import json
import os
import tarfile
from pathlib import Path

from pyiceberg.io.pyarrow import PyArrowFileIO

from raylog.model.limits.controller import ControllerLimits
from raylog.model.runtime.clock import SystemClock
from raylog.storage.stores import local_store
from raylog.storage.stores.object_store import ObjectMeta
from tests.frozen import workload

ARCHIVES = Path(__file__).parents[1] / "golden" / "buckets"
NO_UPGRADE_WAIT = ControllerLimits(upgrade_wait_s=0.01)
"""No controller of an archived cluster is running."""
_EXPECTED = "expected.json"


def archive_of(name):
    return ARCHIVES / f"{name}.tar.xz"


def pack(name, files, origin, expected):
    """Archive the folder ``files``, which was written at the path ``origin``, with what tests should find in it."""
    notes = {"origin": str(origin), "frozen_ms": SystemClock().wall_ms(), **expected}
    (files / _EXPECTED).write_text(json.dumps(notes))
    with tarfile.open(archive_of(name), "x:xz") as archive:
        archive.add(files, ".", filter=lambda member: member.replace(uid=0, gid=0, uname="", gname="", deep=False))


def thaw(name, folder, patch):
    """Unpack an archive, and return its expected contents. ``patch`` is a MonkeyPatch.

    The clocks of Raylog and of its folder buckets go back to the time of the archive, so that nothing has expired.
    Iceberg's files name each other by absolute paths, which are redirected to ``folder``.
    """
    with tarfile.open(archive_of(name)) as archive:
        archive.extractall(folder, filter="data")
    expected = json.loads((folder / _EXPECTED).read_text())
    wall_ms, parse_location = SystemClock.wall_ms, PyArrowFileIO.parse_location
    age_ms = SystemClock().wall_ms() - expected["frozen_ms"]
    for path in folder.rglob("*"):
        os.utime(path, ns=(path.stat().st_mtime_ns + age_ms * 1_000_000,) * 2)

    def earlier(*, modified_ms, **rest):
        return ObjectMeta(modified_ms=modified_ms - age_ms, **rest)

    def moved(location, *properties):
        return parse_location(location.replace(expected["origin"], str(folder)), *properties)

    patch.setattr(SystemClock, "wall_ms", lambda clock: wall_ms(clock) - age_ms)
    patch.setattr(local_store, "ObjectMeta", earlier)
    patch.setattr(PyArrowFileIO, "parse_location", staticmethod(moved))
    return expected


def cluster_options(folder, version):
    """Return the options of an in-process cluster with two zones, whose leaders flush only on request."""
    never = "flush_interval_ms=3600000"
    zones = [folder / "zones" / zone for zone in "abc"]
    for path in folder / "wal", *zones:
        path.mkdir(parents=True, exist_ok=True)
    urls = {
        "file": f"{(folder / 'wal').as_uri()}?segment=1MiB&{never}",
        "object": "object:?interval_ms=1",
        "zones": f"zones:{','.join(zone.as_uri() for zone in zones)}?{never}",
    }
    settings = {"allow.everyone.if.no.acl.found": "true", "super.users": "User:admin"}
    settings["transaction.state.log.num.partitions"] = "2"
    for kind in ("consumer", "share", "streams") if version >= workload.GROUPS_SINCE else ():
        settings |= {f"group.{kind}.{bound}session.timeout.ms": "1800000" for bound in ("", "max.")}
    return {
        "wal": {name: urls[name] for name in workload.wal_classes(version)},
        "zones": ["a", "b"],
        "broker_configs": settings,
    }
