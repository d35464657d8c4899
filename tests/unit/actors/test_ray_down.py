"""Which heads end their workers. ``tests/hosts/test_ray_up.py`` has them do it."""

from pathlib import Path
from unittest.mock import Mock

import pytest

from raylog.actors import ray_internals
from raylog.actors.startup.ray_down import stop_all_workers, workers_of

_LOCAL = "provider: {type: local, head_ip: 10.0.1.10, worker_ips: [10.0.1.11, 10.0.1.12]}"


@pytest.mark.parametrize(
    ("text", "workers"),
    [
        (_LOCAL, ["10.0.1.11", "10.0.1.12"]),
        ("provider: {type: local, head_ip: 10.0.1.10}", []),
        ("provider: {type: aws, region: us-east-1}", []),
        ("provider:", []),
        ("{", []),
    ],
)
@pytest.mark.parametrize("form", ["--autoscaling-config={}", "--autoscaling-config {}"])
def test_a_head_ends_workers_that_were_there_before(tmp_path: Path, text: str, workers: list[str], form: str) -> None:
    path = tmp_path / "cluster.yaml"
    path.write_text(text, encoding="utf-8")
    assert workers_of(["start", "--head", *form.format(path).split(), "--port=6379"]) == workers


def test_other_heads_have_no_such_workers() -> None:
    assert workers_of(["start", "--head"]) == []
    assert workers_of(["start", "--head", "--autoscaling-config=missing.yaml"]) == []


def test_an_upgrade_stops_ray_on_each_worker_of_a_cloud(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    path = tmp_path / "cluster.yaml"
    path.write_text("{provider: {type: aws}, auth: {}, cluster_name: raylog}", encoding="utf-8")
    shells = {"i-unreachable": Mock(run=Mock(side_effect=OSError)), "i-running": Mock()}
    provider = Mock(get_command_runner=lambda _, node, *args, use_internal_ip: shells[node])
    provider.non_terminated_nodes.return_value = list(shells)
    monkeypatch.setattr(ray_internals, "node_provider", lambda _: provider)
    stop_all_workers(str(path))
    provider.non_terminated_nodes.assert_called_once_with({"ray-node-type": "worker"})
    assert [shell.run.call_args.args for shell in shells.values()] == [("ray stop",)] * 2
