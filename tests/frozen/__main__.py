"""``python -m tests.frozen COMMIT``: archive what a release stores, for ``tests/wire/test_frozen_releases.py``.

The release's own code and locked libraries run a primary cluster, a branch and a standby cluster, which are all killed.
The archive has their buckets and WALs, and the contents that the release served. It is never written again.
"""

import argparse
import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
from contextlib import AbstractContextManager
from functools import cached_property
from pathlib import Path

from tests.frozen import contents, workload
from tests.frozen.archive import archive_of, cluster_options, pack
from tests.frozen.client import Client, password_of
from tests.harness.load import assert_eventually
from tests.released.sources import extract

_FIRST_VERSION = 5
"""The metadata version of the first release, which has no constant for it."""


class Release:
    """A commit's files, with an environment that has its locked libraries."""

    def __init__(self, commit, folder, python):
        self.folder, self.python = folder, folder / ".venv/bin/python"
        extract(commit, folder)
        uv = sys.executable, "-m", "uv", "--quiet"
        subprocess.run([*uv, "venv", "--no-project", *(["--python", python] if python else [])], cwd=folder, check=True)
        libraries = "-c", "constraints.txt", "-r", "pyproject.toml", "--extra", "dev"
        subprocess.run([*uv, "pip", "install", "--python", self.python, *libraries], cwd=folder, check=True)
        features = folder / "raylog/model/features.py"
        found = features.exists() and re.search(r"^METADATA_VERSION: Final = (\d+)", features.read_text(), re.MULTILINE)
        self.version = int(found[1]) if features.exists() else _FIRST_VERSION


class Cluster(AbstractContextManager):
    """A cluster of a release in a process of its own, which is killed at the end of the ``with`` block."""

    def __init__(self, release, folder, **options):
        self.bucket, self.version = folder / "bucket", release.version
        environment = os.environ | {"PYTHONPATH": str(release.folder), "RAYLOG_COMPILED": "0"}
        command = [release.python, "-P", Path(__file__).with_name("server.py")]
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        self._process = subprocess.Popen(command, cwd=release.folder, env=environment, text=True, **pipes)
        options |= cluster_options(folder, self.version)
        if self.version >= workload.REGISTRY_SINCE:
            options["has_schema_registry"] = True
        self.client = Client(self.call("start", str(folder), options))

    def __exit__(self, *_):
        with self._process:
            self._process.kill()

    def call(self, *request):
        """Call a method of ``server.Server``."""
        print(json.dumps(request), file=self._process.stdin, flush=True)
        return json.loads(self._process.stdout.readline() or sys.exit(f"The release failed in {request[0]}."))

    @cached_property
    def registry(self):
        return self.call("start_registry")

    def write_tables(self):
        """Run a round, and return the tables' contents."""
        self.call("flush")
        if not (topics := list(workload.table_settings(self.version))):
            return {}
        self.call("write_tables", topics)
        return contents.tables(self.bucket, topics)


def write_access(release, folder):
    with Cluster(release, folder / "primary", sasl=True) as primary:
        for user in "admin", "alice":
            primary.call("add_user", user, password_of(user))
        admin = Client(primary.client.address, "admin")
        workload.grant_access(admin)
        return contents.access(admin)


def write_branch(release, folder, primary):
    primary.call("create_branch", str(folder / "branch/bucket"))
    with Cluster(release, folder / "branch", seed=2) as branch:
        for topic in workload.wal_classes(release.version):
            branch.client.produce(topic, 1, [(b"key", b"only in the branch")])
        return contents.contents(branch.client)


def write_standby(release, folder, primary):
    """Let a standby cluster catch up, and return the records that it serves."""

    def has_offsets():
        return any(b"classic" in path.read_bytes() for path in standby.bucket.glob("follower/state/*"))

    wanted = contents.records(primary.client, "read_uncommitted")
    ends = {place: own[-1] for place, own in contents.bounds(primary.client).items()}
    with Cluster(release, folder / "standby", follow=primary.bucket.as_uri(), seed=3) as standby:
        assert_eventually(
            lambda: {p: b[-1] for p, b in contents.bounds(standby.client).items()} == ends, "it catches up"
        )
        assert contents.records(standby.client, "read_uncommitted") == wanted
        if release.version >= workload.REPLICATED_STATE_SINCE:
            assert_eventually(has_offsets, "it has stored the groups' offsets")
    return wanted


def write_clusters(release, folder):
    """Leave crashed clusters in the folder, and return what they served."""
    version = release.version
    expected = {"version": version, "access": write_access(release, folder)}
    with Cluster(release, folder / "primary", seed=4) as primary:
        clients = workload.Workload(primary, version)
        clients.write_history()
        if version >= workload.BRANCHES_SINCE:
            expected["branch"] = write_branch(release, folder, primary)
        if version >= workload.STANDBYS_SINCE:
            expected["standby"] = write_standby(release, folder, primary)
        clients.write_recent()
        expected["tables"] = primary.write_tables()
        expected["flushed"] = contents.contents(primary.client)
        clients.write_unflushed()
        expected["primary"] = contents.contents(primary.client)
        if version >= workload.REGISTRY_SINCE:
            expected["schemas"] = contents.schemas(primary.registry)
    return expected


def check_coverage(bucket, expected):
    """Fail if the workload no longer leads to a kind of stored data."""
    for pattern in "uploads/*", "segments/*", "metadata/checkpoint/*", "leaders/*/checkpoint/*", "leaders/*/handover/*":
        assert any(bucket.glob(pattern)), pattern
    assert any(bucket.glob("segments/00*")) or expected["version"] < workload.INDEX_PAGES_SINCE
    assert expected["primary"]["transactions"].keys() == {"payer", "open"}
    assert expected["primary"]["groups"].keys() >= {"classic", "manual", "transactional"}
    keys = [key for _, _, key, *_ in expected["primary"]["records"]["compacted/1"]]
    assert len(keys) == len(set(keys)), "the compacted topic is clean"


def main():
    parser = argparse.ArgumentParser(prog="python -m tests.frozen", description=__doc__)
    parser.add_argument("commit", help="as in RELEASES of tests/ci/steps.py")
    parser.add_argument("--python", help="the release's Python, if not that of its .python-version")
    arguments = parser.parse_args()
    name = f"release-{arguments.commit}"
    if archive_of(name).exists():
        sys.exit(f"{archive_of(name)} exists, and an archive is never replaced.")
    with tempfile.TemporaryDirectory(prefix="raylog-frozen-") as temporary:
        sources, folder, crashed = (Path(temporary).resolve() / each for each in ("sources", "clusters", "crashed"))
        release = Release(arguments.commit, sources, arguments.python)
        expected = write_clusters(release, folder)
        check_coverage(folder / "primary/bucket", expected)
        shutil.copytree(folder, crashed)
        with Cluster(release, folder / "primary", seed=5) as restarted:
            assert contents.records(restarted.client, "read_committed") == expected["primary"]["committed_records"]
            expected["tables_after_next_round"] = restarted.write_tables()
        pack(name, crashed, folder, expected)
    print(f"Wrote {archive_of(name)} ({archive_of(name).stat().st_size // 1000} kB).")


if __name__ == "__main__":
    main()
