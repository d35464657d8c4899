"""Runs an in-process cluster with the code and the test harness of the release in the working directory.

The release's own Python runs this file. Each line of standard input names a method of ``Server`` and its arguments.
"""

import importlib
import json
import re
import sys
from dataclasses import fields, replace
from pathlib import Path
from types import SimpleNamespace

from tests.harness.cluster import InProcessCluster

LIMITS = {
    "compaction": {"interval_s": 3600.0, "cleaning_bytes": 1, "sources_max": 4, "levels_max": 1, "expiring_s": 0.0},
    "controller": {"checkpoint_slots": 20},
    "index": {"seal_rows": 1, "partition_rows": 2, "page_entries_max": 2, "mergeable_rows_max": 0},
    "leader": {"plan_run_bytes_max": 200},
    "links": {"report_s": 0.05, "look_s": 0.05, "parent_look_s": 0.05},
}
"""With these limits, a few records give checkpoints, segments and index pages. Jobs run only on request."""
NO_GRACE = {"garbage": {"grace_s": 1e-6}, "log": {"trim_grace_s": 1e-6}}


def find(name):
    """Return a class or function of the release, or None. Releases keep it in different modules."""
    definition = re.compile(rf"^(class|def|async def) {name}\b", re.MULTILINE)
    for file in sorted(Path("raylog").rglob("*.py")):
        if definition.search(file.read_text("utf-8")):
            return getattr(
                importlib.import_module(".".join(file.with_suffix("").parts).removesuffix(".__init__")), name
            )
    return None


def changed(limits, changes):
    """Apply those of the changes for which the release has a limit."""
    known = {field.name: getattr(limits, field.name) for field in fields(limits)}
    given = {name: value for name, value in changes.items() if name in known}
    return replace(limits, **{n: changed(known[n], v) if isinstance(v, dict) else v for n, v in given.items()})


class Server:
    def start(self, folder, options):
        security = find("ListenerSecurity")(sasl=options.pop("sasl", False))
        limits = changed(find("Limits")(), LIMITS)
        self.cluster = InProcessCluster(Path(folder), limits=limits, security=security, **options).start()
        return self.cluster.bootstrap

    def add_user(self, name, password):
        self.cluster.add_user(name, password)

    def start_registry(self):
        return importlib.import_module("tests.harness.built_in_registry").RunningRegistry(self.cluster).url

    def swap_leaders(self, topic):
        first, second = self.cluster.leaders_of(topic)
        assert first != second
        self.cluster.move({(topic, 0): second, (topic, 1): first})

    def flush(self):
        for leader in list(self.cluster._running.leaders.values()):
            self.cluster.run(getattr(leader._parts, "flush", leader._parts).flusher.flush())

    def compact(self):
        """Write checkpoints, and run object compaction and log cleaning."""
        clean = importlib.import_module("tests.wire.test_cleaning").clean
        for leader_id in self.cluster.leader_ids:
            self.cluster.run(clean(SimpleNamespace(_running=self.cluster._running, leader_ids=[leader_id])))

    def collect_garbage(self):
        cluster, collect = self.cluster, find("collect_bucket") or find("collect_garbage")
        tools = {"clock": cluster.clock, "rng": cluster.rng, "logger": find("role_logger")("garbage")}
        cluster.run(collect(cluster._running._store, led=(), limits=changed(cluster.limits, NO_GRACE), **tools))

    def write_tables(self, topics):
        catalog, _ = find("open_catalog")(self.cluster.store_url, {})
        assert not importlib.import_module("tests.wire.test_tables").write_round(self.cluster, catalog, *topics)

    def create_branch(self, url):
        assert importlib.import_module("raylog.cli.main").run(["branch", "create", self.cluster.store_url, url]) == 0


if __name__ == "__main__":
    server, responses, sys.stdout = Server(), sys.stdout, sys.stderr
    for line in sys.stdin:
        method, *arguments = json.loads(line)
        print(json.dumps(getattr(server, method)(*arguments)), file=responses, flush=True)
