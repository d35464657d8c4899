"""Names and environment of the actors."""

import importlib.util
import subprocess
from pathlib import Path

import pytest

from raylog.actors.settings import (
    PRELOAD_VARIABLE,
    describe_missing,
    describe_plaintext,
    exports,
    leader_incarnations,
    leader_name,
    missing_settings,
    missing_tls,
    prepare_environment,
    restrict_access,
    worker_environment,
)


def test_incarnations_of_one_leader_are_found_among_other_names() -> None:
    names = [leader_name(1, 2), leader_name(1, 10), leader_name(11, 7), "raylog-controller", leader_name(1, 1)]
    assert leader_incarnations(names, 1) == [1, 2, 10]
    assert leader_incarnations(names, 2) == []


def test_what_the_user_has_set_stays() -> None:
    environ = {"RAY_worker_niceness": "5", "RAY_AUTH_TOKEN_PATH": "/token", "RAY_USE_TLS": "1"}
    prepare_environment(environ)
    restrict_access(environ)
    assert (environ["RAY_worker_niceness"], environ["RAY_USE_TLS"]) == ("5", "1")
    assert "RAY_AUTH_TOKEN" not in environ


def test_a_shell_is_told_only_what_its_user_has_not_exported() -> None:
    own = "it's mine"
    told = exports({"RAY_worker_niceness": own, "PATH": "/bin"})
    script = 'eval "$1"; printf "%s|%s" "$RAY_worker_niceness" "$RAY_event_stats"'
    shell = ["/bin/sh", "-c", script, "sh", told]
    done = subprocess.run(shell, env={"RAY_worker_niceness": own}, capture_output=True, text=True, check=True)
    assert done.stdout == f"{own}|0"


def test_ray_gives_a_node_up_only_after_a_minutes_cut_and_the_minute_that_its_connection_then_needs() -> None:
    environ: dict[str, str] = {}
    prepare_environment(environ)
    timeout, period, checks = (
        int(environ[f"RAY_health_check_{name}"]) for name in ("timeout_ms", "period_ms", "failure_threshold")
    )
    assert checks * (timeout + period) > 2 * 60_000
    assert checks * period >= 30_000, "a refused connection is no answer, and takes no time"


def test_an_embedded_cluster_has_a_token_of_its_own() -> None:
    first = {"RAY_AUTH_MODE": "disabled"}  # for the user's other clusters
    second: dict[str, str] = {}
    restrict_access(first)
    restrict_access(second)
    assert first["RAY_AUTH_MODE"] == "token"
    assert first["RAY_AUTH_TOKEN"] != second["RAY_AUTH_TOKEN"]


@pytest.mark.parametrize(
    ("store", "client"),
    [
        ("./folder", []),
        ("s3://bucket", ["raylog.storage.stores.s3.s3_store"]),
        ("gs://bucket", ["raylog.storage.stores.clouds.google_bucket"]),
        ("az://container", ["raylog.storage.stores.clouds.azure_bucket"]),
    ],
)
def test_workers_import_the_buckets_client_before_they_have_work(store: str, client: list[str]) -> None:
    environ: dict[str, str] = {}
    prepare_environment(environ, store=store)
    assert environ[PRELOAD_VARIABLE].split(",") == ["raylog.actors.warm", *client]
    for module in client:
        assert importlib.util.find_spec(module)


def test_a_node_with_raylogs_settings_lacks_none():
    environ = {}
    prepare_environment(environ)
    assert missing_settings(environ, environ, is_head=True) == ()


def test_a_runtime_environment_does_not_hide_what_the_raylet_lacks():
    missing = missing_settings(worker_environment("s3://"), {"RAY_memory_monitor_refresh_ms": "250"}, is_head=False)
    [sentence] = describe_missing({"a": (), "c": missing, "b": missing})
    assert "RAY_gcs_rpc_server_reconnect_timeout_s=604800 on 2 nodes, such as b" in sentence


def test_a_plain_node_beside_a_prepared_head_lacks_the_workers_settings():
    assert {"RAY_worker_niceness", PRELOAD_VARIABLE} < set(missing_settings({}, {}, is_head=False))


@pytest.mark.parametrize(
    ("environ", "has_tls_listener", "is_reported"),
    [
        ({}, False, True),
        ({"RAY_USE_TLS": "0"}, True, True),
        ({"RAY_USE_TLS": "0"}, False, False),
        ({"RAY_USE_TLS": "True"}, True, False),
    ],
)
def test_plaintext_calls_are_reported_unless_they_were_chosen_for_a_plaintext_cluster(
    environ, has_tls_listener, is_reported
):
    missing = {"a": missing_tls(environ, has_tls_listener=has_tls_listener)}
    assert (bool(describe_plaintext(missing)), describe_missing(missing)) == (is_reported, [])


def test_the_manual_lists_every_setting():
    environ = {}
    prepare_environment(environ)
    page = (Path(__file__).parents[3] / "docs/guides/own-ray-cluster.md").read_text()
    assert [name for name in environ if f"`{name}" not in page] == []
