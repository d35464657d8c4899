"""Uses Raylog on a plain Ray cluster. test_plain_ray.py runs it with its own home folder, network and processes."""

import asyncio
import json
import os
import re
import signal
import subprocess
import sys
from pathlib import Path

import psutil
import pytest
import ray

from raylog import cluster
from raylog.actors.process.spares import SPARE_TITLE
from raylog.actors.ray_settings import role_options
from raylog.lab.command import raylog
from tests.harness.load import until
from tests.harness.offline import ADDRESS
from tests.harness.round_trip import consume, produce

BOOTSTRAP = f"{ADDRESS}:9092"
BUCKET = Path.home() / "bucket"
MISSING = {
    "RAY_gcs_rpc_server_reconnect_timeout_s",
    "RAY_health_check_failure_threshold",
    "RAY_memory_monitor_refresh_ms",
}


def processes(title):
    found = psutil.process_iter(["cmdline"])
    return {process for process in found if re.match(title, " ".join(process.info["cmdline"] or ()))}


def settings_in(text):
    return set(re.findall(r"without (RAY_\w+)=", text))


def check_priorities():
    for role in ("Controller", "Gateway", "Leader"):
        threads = [thread.id for process in processes(f"ray::{role}Actor") for thread in process.threads()]
        assert {os.getpriority(os.PRIO_PROCESS, thread) for thread in threads} == {os.nice(0)}, role


async def notebook():
    ray.init(namespace="mine", runtime_env={"env_vars": {"MINE": "1"}})
    before = ray.get_runtime_context().get_job_id(), dict(os.environ)
    assert cluster.find() is None
    with pytest.raises(cluster.InvalidError, match="there is no setting 'stor'"):
        cluster.start(stor=BUCKET)
    assert cluster.start(BUCKET, spares=1) == BOOTSTRAP
    roles = processes("ray::.*Actor")
    assert cluster.start(BUCKET, spares=1) == cluster.start() == cluster.find() == BOOTSTRAP
    with pytest.raises(cluster.InvalidError, match=r"need a restart: .*store"):
        cluster.start(Path.home() / "other")
    assert roles <= processes("ray::.*Actor")
    assert (ray.get_runtime_context().get_job_id(), dict(os.environ)) == before
    own = await ray.remote(lambda: (os.nice(0), "raylog.actors.warm" in sys.modules)).remote()
    assert own == (min(19, os.nice(0) + 15), False), "the job's own tasks keep Ray's defaults"
    settings = role_options("file:///bucket", 120)["runtime_env"]["env_vars"]
    assert settings["MALLOC_ARENA_MAX"] == os.environ["MALLOC_ARENA_MAX"], "the operator's own value stays"


def check_tokens():
    without = {name: value for name, value in os.environ.items() if not name.startswith("RAY_AUTH")}
    for environment in (without, without | {"RAY_AUTH_MODE": "token"}, os.environ | {"RAY_AUTH_TOKEN": "outdated"}):
        done = raylog("start", env=environment, check=False)
        assert done.returncode == 1
        assert re.fullmatch(r"raylog: .*RAY_AUTH_MODE=token.*\n", done.stdout + done.stderr), done.stderr


def check_failover():
    produce(BOOTSTRAP, "events", [b"before"])
    check_priorities()
    spares = until(lambda: processes(SPARE_TITLE), "a spare worker")
    for leader in processes("ray::LeaderActor"):
        leader.kill()
    produce(BOOTSTRAP, "events", [b"after"])
    until(lambda: spares & processes("ray::LeaderActor"), "a leader in the spare worker")
    check_priorities()


def main():
    assert os.getppid() == 1, "this program kills every leader that it sees, so it needs a PID namespace"
    with pytest.raises(cluster.InvalidError, match="Cannot connect to a Ray cluster"):
        cluster.find()
    small = ("--num-cpus=1", "--object-store-memory=80000000", "--include-dashboard=false", "--disable-usage-stats")
    subprocess.run([Path(sys.executable).with_name("ray"), "start", "--head", *small], check=True)
    check_tokens()

    done = subprocess.run(
        [sys.executable, "-m", __spec__.name, "notebook"], capture_output=True, text=True, check=False
    )
    assert (done.returncode, settings_in(done.stderr)) == (0, MISSING), done.stderr
    check_failover()
    report = json.loads(raylog("doctor", "--json", "--seconds=0.1", check=False).stdout)
    found = [each for each in report["findings"] if each["check"] == "missing-ray-settings"]
    assert [(each["severity"], settings_in(each["evidence"])) for each in found] == [("warning", MISSING)], report
    assert "plaintext-ray-calls" in [each["check"] for each in report["findings"]], report

    assert cluster.find() == BOOTSTRAP
    assert not ray.is_initialized()
    assert signal.getsignal(signal.SIGTERM) == signal.SIG_DFL
    with ray.init(namespace="another"):
        cluster.stop()
        assert cluster.find() is None
        cluster.stop()
    until(lambda: not processes("ray::.*Actor"), "the roles exit")

    assert settings_in(raylog("start", "--store", str(BUCKET)).stderr) == MISSING
    check_priorities()
    assert consume(BOOTSTRAP, "events", 2) == [b"before", b"after"]


if __name__ == "__main__":
    if sys.argv[1:] == ["notebook"]:
        asyncio.run(notebook())
    else:
        main()
