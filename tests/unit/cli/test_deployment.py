"""``raylog start`` on a cluster where Raylog is already running."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from typer.testing import CliRunner

from raylog.cli import deployment
from raylog.cli.cluster_options import cluster_config
from raylog.cli.main import app
from raylog.model.config import ClusterConfig
from raylog.model.errors import AlreadyExistsError


class Running:
    """A fake running cluster that records changes to its settings."""

    is_deployed = True

    def __init__(self, config: ClusterConfig) -> None:
        self.config = config

    def settings(self) -> ClusterConfig:
        return self.config

    def store_users(self, users: list) -> None:
        self.users = users

    def require_absent(self) -> None:
        raise AlreadyExistsError("Raylog runs.")

    def change_settings(self, config: ClusterConfig, _: Callable[[str], None]) -> None:
        self.config = config


@pytest.fixture
def running(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Running:
    (tmp_path / "ebs").mkdir()
    config = cluster_config(None, [f"ebs=file://{tmp_path}/ebs"], joins=True, store="s3://bucket/raylog", leaders=2)
    cluster = Running(config)

    @contextmanager
    def joined(_: str) -> Iterator[Running]:
        yield cluster

    monkeypatch.setattr(deployment, "joined", joined)
    return cluster


def _start(*options: str) -> str:
    """Run ``raylog start``, and return its exit code and output as one string."""
    done = CliRunner().invoke(app, ["start", *options])
    return f"{done.exit_code} {done.output}{done.exception or ''}"


def test_new_wal_classes_replace_the_existing_list(running: Running) -> None:
    before = running.config
    said = _start("--wal", "fast=file:///mnt/fast?label=disk", "--default-wal", "fast")
    assert said.startswith("0") and "Applied new settings: default_wal, wal" in said
    assert running.config.wal == {"object": "object:", "fast": "file:///mnt/fast?label=disk"}
    assert (running.config.store, running.config.leaders) == (before.store, before.leaders), "nobody has named these"


@pytest.mark.long
def test_a_setting_that_needs_a_restart_is_reported_and_blocks_other_changes_by_default(running: Running) -> None:
    before = running.config
    assert "need a restart: metrics" in _start("--metrics", "0.0.0.0:9404", "--leaders", "3")
    assert running.config == before
    said = _start("--if-not-running", "--metrics", "0.0.0.0:9404", "--leaders", "3")
    assert said.startswith("0") and "need a restart: metrics" in said
    assert (running.config.metrics, running.config.leaders) == (before.metrics, 3)


@pytest.mark.long
def test_unchanged_settings_report_that_raylog_is_already_running(running: Running) -> None:
    assert "Raylog runs." in _start("--leaders", "2")
    assert _start("--if-not-running", "--leaders", "2").startswith("0")


@pytest.mark.long
@pytest.mark.parametrize(
    ("in_file", "named"),
    [
        ("sasl = true", "sasl"),
        ('listen = "127.0.0.1:9092"', "listen"),
        ('[broker]\nlisteners = "SASL_PLAINTEXT://:9092"\n"super.users" = "User:ops"', "listeners, super.users"),
    ],
)
def test_a_security_setting_is_never_skipped(running: Running, tmp_path: Path, in_file: str, named: str) -> None:
    before = running.config
    (file := tmp_path / "raylog.toml").write_text(in_file)
    said = _start("--if-not-running", "--config", str(file), "--leaders", "3")
    assert said.startswith("1") and f"security settings need a restart: {named}." in said
    assert running.config == before


@pytest.mark.long
def test_turning_off_what_is_off_changes_nothing(running: Running) -> None:
    assert "need a restart" not in _start("--if-not-running", "--no-sasl", "--no-tls")


@pytest.mark.long
def test_the_administrator_is_stored_in_a_running_cluster(running: Running, monkeypatch: pytest.MonkeyPatch) -> None:
    running.config = running.config.with_value("sasl", True)
    monkeypatch.setenv("RAYLOG_ADMIN", "admin:secret")
    assert _start("--if-not-running").startswith("0")
    assert {each.user for each in running.users} == {"admin"}


@pytest.mark.parametrize(
    ("options", "waived"),
    [
        ({"tls_certificate": "", "tls_client_ca": ""}, set()),
        ({"no_tls_client_ca": True, "tls_certificate": ""}, {"client-certificates"}),
        ({"no_tls": True}, {"tls", "client-certificates"}),
    ],
    ids=["unset variables", "no certificates", "no TLS"],
)
def test_only_a_flag_waives_tls_on_the_command_line(options: dict, waived: set) -> None:
    assert set(cluster_config(None, None, joins=True, store="s3://bucket/raylog", **options).waived) == waived
