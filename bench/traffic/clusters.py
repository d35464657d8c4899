"""Start the clusters on which cases are measured, in the namespaces of ``tests/hosts``."""

import os
import shutil
import sys
from collections.abc import Callable, Iterator, Sequence
from itertools import groupby
from pathlib import Path
from typing import Final, NoReturn

import typer

from bench import java_tools
from bench.harness.frame import CONSOLE
from bench.harness.free_memory import wait_until_quiet
from bench.traffic.cases import Case
from bench.traffic.load import nodes_of
from bench.traffic.measurement import Measurement, Window, measure
from raylog.model.errors import RaylogError
from tests.harness.programs import NoProgramError, program
from tests.harness.store_server import BUCKET
from tests.hosts import cluster, enclosure, host, network
from tests.hosts.host import HostError

_SETTLING_S_MAX: Final = 45.0
"""The longest wait for a new cluster to finish starting its spare workers."""


def enter_hosts(module: str, cases: Sequence[Case]) -> None:
    """Call ``enter_namespaces`` with the dependencies of these cases."""
    enter_namespaces(module, lambda: _download(cases))


def enter_namespaces(module: str, download: Callable[[], object]) -> None:
    """Run the module again inside new namespaces and exit, unless this process is inside them already.

    ``download`` fetches the dependencies first, because the hosts cannot reach a package registry.
    """
    if enclosure.FOLDER_VARIABLE in os.environ:
        return
    if sentence := enclosure.missing():
        fail(sentence)
    try:
        download()
    except (NoProgramError, RaylogError) as error:
        fail(str(error))
    os.environ.setdefault("XDG_CACHE_HOME", str(Path.home() / ".cache"))  # the run has its own home folder
    raise typer.Exit(enclosure.run_inside([sys.executable, "-m", module, *sys.argv[1:]]))


def measure_all(cases: Sequence[Case], window: Window, sources: Path = host.PROJECT) -> Iterator[Measurement]:
    """Measure the cases in order, on nodes that run the checkout ``sources``."""
    with cluster.bucket(sources) as bucket:
        for _, (first, *others) in groupby(cases, key=lambda case: (case.nodes, case.wal_url, case.has_relay)):
            cluster.stop()
            try:
                fast_wal, config = (first.wal_url, "") if first.wal == "file" else (None, _with_object_wal(first))
                cluster.start(bucket, fast_wal, nodes_of(first), has_relay=first.has_relay, config=config)
                wait_until_quiet(enclosure.folder(), _SETTLING_S_MAX)
                for case in (first, *others):
                    CONSOLE.print(f"Measuring {case.name} at {case.mib_per_s:g} MiB/s")
                    yield measure(case, bucket, window)
            except (HostError, RaylogError, TimeoutError) as error:
                fail(str(error))
            finally:
                _discard_records()


def _with_object_wal(case: Case) -> str:
    return f'[wal]\nobject = "{case.wal_url}"\n'


def _download(cases: Sequence[Case]) -> None:
    program("minio")
    if any(case.client == "java" for case in cases):
        if not all(map(shutil.which, ("java", "javac", "mvn"))):
            fail("The Java cases need a JDK and Maven: install them, or choose other cases with --case.")
        java_tools.libraries()


def _discard_records() -> None:
    """Kill the nodes and empty the bucket, since a case writes several GB. Keep the nodes' logs for debugging."""
    for name in (*network.NODES, *network.MORE_NODES):
        host.kill(name)
    for prefix in (enclosure.folder() / network.BUCKET / "minio" / BUCKET).iterdir():
        shutil.rmtree(prefix, ignore_errors=True)


def fail(message: str) -> NoReturn:
    CONSOLE.print(message, markup=False)
    raise typer.Exit(1)
