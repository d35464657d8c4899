"""A cluster of a released version gets this one node by node, under load and through kills. Each takes two minutes."""

import subprocess
from pathlib import Path

import pytest

from raylog.lab.command import raylog
from raylog.lab.report.html import outcome_of
from tests.ci.steps import RELEASES, ROOT

pytestmark = [pytest.mark.timeout(900), pytest.mark.variant]

EXPERIMENT = """\
title: An upgrade
seconds: 60
cluster: {{nodes: 2, spares: 0, earlier: {earlier}}}
topics:
  - {{name: orders, partitions: 4, wal: file}}
  - {{name: logs, partitions: 2, wal: object}}
  - {{name: payments, partitions: 2, wal: file}}
load:
  - {{topic: orders, rate: 50, members: 2}}
  - {{topic: logs, rate: 20}}
  - {{topic: payments, rate: 10, writes: transactional}}
events:
  - {{at: 3, do: upgrade}}
  - {{at: 15, do: kill, role: leader}}
  - {{at: 25, do: kill, role: controller}}
  - {{at: 35, do: kill, role: leader}}
"""


def sources_of(release: str, tmp_path: Path) -> Path:
    """Extract a release's sources from Git's history."""
    archive = subprocess.run(["git", "archive", release], cwd=ROOT, capture_output=True, check=False)
    if archive.returncode != 0:
        pytest.skip(f"this clone has no commit {release}: 'git fetch --unshallow' brings the whole history")
    sources = tmp_path / "released"
    sources.mkdir()
    subprocess.run(["tar", "-x", "-C", str(sources)], input=archive.stdout, check=True)
    return sources


@pytest.mark.parametrize("release", RELEASES)
def test_a_cluster_is_upgraded_node_by_node(release: str, tmp_path: Path) -> None:
    file, report = tmp_path / "upgrade.yaml", tmp_path / "upgrade.html"
    file.write_text(EXPERIMENT.format(earlier=sources_of(release, tmp_path)))
    done = raylog("lab", "run", str(file), "--report", str(report), timeout_s=850, check=False)
    assert done.returncode == 0, done.stderr + done.stdout
    outcome = outcome_of(report)
    assert outcome.is_sound
    assert outcome.counts["acknowledged"] > 2000
