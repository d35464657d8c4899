"""The lab and ``raylog serve`` send nothing to other machines, such as a cloud's metadata service."""

import sys

import pytest

from raylog.lab.command import RAYLOG
from tests.harness.offline import NAME_SERVER, run_offline

pytestmark = [pytest.mark.timeout(400), pytest.mark.skipif(sys.platform != "linux", reason="needs Linux namespaces")]

EXPERIMENT = """\
seconds: 2
cluster: {nodes: 2, spares: 0}
topics: [{name: orders, partitions: 2}]
load: [{topic: orders, rate: 20}]
"""
SERVE = """\
import pathlib, sys
from tests.harness.round_trip import consume, produce
from tests.harness.serve import ServeProcess
server = ServeProcess(f"{sys.argv[1]}/bucket", pathlib.Path(sys.argv[1]))
server.start()
produce(server.bootstrap, "events", [b"one"])
assert consume(server.bootstrap, "events", 1) == [b"one"]
sys.exit(server.stop())
"""


@pytest.mark.parametrize(
    ("attempt", "destination"),
    [
        ("create_connection(('192.0.2.1', 80), 0.01)", "192.0.2.1 port 80"),
        ("socket(AF_INET, SOCK_DGRAM).sendto(b'', ('192.0.2.1', 9))", "192.0.2.1 port 9"),
        ("create_connection(('2001:db8::1', 80), 0.01)", "2001:db8::1 port 80"),
        ("gethostbyname('raylog.example')", f"{NAME_SERVER} port 53"),
    ],
)
def test_an_attempt_is_detected_even_if_its_failure_is_ignored(attempt, destination):
    done = run_offline(sys.executable, "-c", f"from socket import *\ntry: {attempt}\nexcept OSError: pass")
    assert done.returncode == 1
    assert f"A packet was sent to {destination}" in done.stdout


def test_the_lab_sends_nothing(tmp_path):
    file = tmp_path / "experiment.yaml"
    file.write_text(EXPERIMENT)
    done = run_offline(*RAYLOG, "lab", "run", str(file), "--report", str(tmp_path / "report.html"))
    assert done.returncode == 0, done.stdout


def test_serve_sends_nothing(tmp_path):
    done = run_offline(sys.executable, "-c", SERVE, str(tmp_path))
    assert done.returncode == 0, done.stdout
