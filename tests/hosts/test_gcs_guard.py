"""A head that returns from a long cut ends no healthy node, and Ray still notices dead ones. Ray has its real timeouts,
so each test takes minutes. ``-s`` shows the measurements."""

import re
import secrets
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import closing
from itertools import count
from pathlib import Path

import psutil
import pytest
from confluent_kafka.admin import AdminClient, NewTopic

from raylog.storage.keys import TAKEOVER_KEY
from raylog.storage.takeover_marker import RENEWAL_S, TakeoverMarker
from tests.harness.load import until
from tests.harness.plain_ray import quiet_head_environment
from tests.harness.s3_servers import BUCKET, S3Server
from tests.hosts import cluster, health, host, network
from tests.hosts.enclosure import folder

pytestmark = pytest.mark.timeout(1800)

_HEAD, _WORKER, _OTHER = network.NODES
_CUT_S = 200
"""Ray's 14 checks take at most 13 s each."""
_DEATH_S_MAX = 180
_AFTERWARDS_S = 60
"""Enough for Ray's remaining checks to fail, if the GCS cannot connect."""
_LATER_S = 60
_WHOLE_S_MAX = 300
_LOOKS = 3600
_HEAD_OPTIONS = (
    f"--head --include-dashboard=false --object-store-memory=80000000 --labels=raylog.io/zone={network.ZONES[_HEAD]}"
)
_DEPLOYMENT_ID = """python -c "
import ray
from raylog.actors.launcher import stored_settings
ray.init('auto')
print('deployment', stored_settings()[0])
" """


@pytest.fixture
def supervised(raylog: None) -> Iterator[None]:
    yield
    cluster.stop()


@pytest.fixture
def renew_marker(bucket: S3Server) -> Iterator[Callable[[], None]]:
    """Start a cluster whose head has neither a supervisor nor a standby controller, and yield a function that renews
    its takeover marker."""
    prefix, renewals = secrets.token_hex(4), count()
    _start_unsupervised(bucket, prefix, f"raylog ray start {_HEAD_OPTIONS}")
    (deployment_id,) = re.findall(r"^deployment (\S+)", host.run(_HEAD, _DEPLOYMENT_ID), re.MULTILINE)
    with closing(bucket.client()) as client:

        def renew() -> None:
            marker = TakeoverMarker(deployment_id=deployment_id, node=_WORKER, since_ms=0, renewals=next(renewals))
            client.put_object(Bucket=BUCKET, Key=f"{prefix}/{TAKEOVER_KEY}", Body=marker.encode())

        yield renew
    cluster.stop()


def test_no_node_exits_after_a_long_cut_from_everything(supervised):
    """All connections time out, as they do in a cut of hours."""
    raylets = _raylets()
    with network.with_short_tcp_timeouts():
        _isolate_head()
        _repeat_for(_CUT_S, _assert_no_deaths)
    network.heal()
    _assert_all_continue(raylets)

    _isolate_head()
    until(_is_suspended, "the GCS is suspended again", looks=_LOOKS)
    host.run(_HEAD, "ray stop")
    assert not host.runs(_HEAD, "gcs_server")


def test_no_node_exits_after_a_long_takeover_although_one_zone_returns_later(renew_marker):
    def renew_and_check():
        renew_marker()
        _assert_no_deaths()

    raylets = _raylets()
    network.cut(_HEAD, [_WORKER, _OTHER])
    _repeat_for(_CUT_S, renew_and_check)
    network.heal()
    network.cut(_HEAD, [_OTHER])
    _repeat_for(_LATER_S, renew_and_check)
    network.heal()
    _assert_all_continue(raylets)

    _isolate_head()
    until(_is_suspended, "the GCS is suspended again", looks=_LOOKS)
    host.find([_HEAD], "log_monitor.py")[0].kill()
    until(lambda: not _is_suspended(), "the guard's death has resumed the GCS")


def test_the_only_survivor_is_never_suspended(supervised, patience):
    for name in (_WORKER, _OTHER):
        host.power_off(name)

    def are_both_dead():
        assert not _is_suspended()
        return _deaths() == 2

    assert health.time_until(are_both_dead, "Ray has declared both nodes dead") < _DEATH_S_MAX + 10 * patience
    _create_topic(_HEAD)


def test_a_node_that_dies_during_a_cut_is_noticed_and_the_remaining_two_zones_have_no_guard(supervised, patience):
    raylet = host.find([_WORKER], "raylet")[0]
    _isolate_head()
    health.time_until(_is_suspended, "the GCS is suspended")
    host.power_off(_OTHER)
    network.heal()
    assert health.time_until(_deaths, "Ray has declared the node dead") < _DEATH_S_MAX + 10 * patience
    _create_topic(_WORKER)
    assert _deaths() == 1
    assert raylet.is_running()

    _isolate_head()
    _repeat_for(_LATER_S, _assert_not_suspended)


def test_a_plain_ray_head_is_guarded_only_while_the_guards_own_process_runs(bucket):
    """The Helm chart starts this process before Ray."""
    guard = "(python -m raylog.actors.startup.ray_guard 127.0.0.1:6379 </dev/null >/tmp/guard.log 2>&1 &)"
    command = f'export RAYLOG_RAY_TLS=1; eval "$(python -m raylog.actors.settings)"; {guard}; ray start {_HEAD_OPTIONS}'
    try:
        _start_unsupervised(bucket, secrets.token_hex(4), command)
        _isolate_head()
        health.time_until(_is_suspended, "the GCS is suspended")
        host.find([_HEAD], "raylog.actors.startup.ray_guard")[0].terminate()
        until(lambda: not _is_suspended(), "the guard's exit has resumed the GCS")
        _repeat_for(_LATER_S, _assert_not_suspended)
    finally:
        cluster.stop()


def _start_unsupervised(bucket: S3Server, prefix: str, head_command: str) -> None:
    """Start a cluster without a standby controller, and its head with the given command."""
    cluster.stop()
    cluster.boot(bucket, [_HEAD])
    quiet = quiet_head_environment(folder() / _HEAD / "home" / host.USER) | {"HOME": f"/home/{host.USER}"}
    token = (Path.home() / ".ray/auth_token").read_text().strip()
    path = f"{Path(sys.executable).parent}:$PATH"
    cluster.export(_HEAD, PATH=path, RAY_AUTH_MODE="token", RAY_AUTH_TOKEN=token, **quiet)
    host.run(_HEAD, head_command)
    cluster.add_nodes(bucket, cluster.OTHERS)
    (folder() / _HEAD / "tmp/raylog.toml").write_text('[broker]\n"raylog.controller.standby.enable" = "false"\n')
    host.run(_HEAD, f"raylog start --store '{bucket.store_url(prefix)}' --config /tmp/raylog.toml")
    assert health.wait_until_whole(_WHOLE_S_MAX) is not None


def _isolate_head() -> None:
    network.cut(_HEAD, [_WORKER, _OTHER, network.BUCKET])


def _assert_all_continue(raylets: list[psutil.Process]) -> None:
    health.time_until(lambda: not _is_suspended(), "the GCS has resumed")
    _repeat_for(_AFTERWARDS_S, _assert_no_deaths)
    assert health.wait_until_whole(_WHOLE_S_MAX) is not None
    host.find([_HEAD], "ray::ControllerActor")[0].kill()  # the other nodes learn of its restart only from the GCS
    for name in (_WORKER, _OTHER):
        _create_topic(name)
    assert _raylets() == raylets
    print("Ray's remaining checks:", *re.findall(r"remaining checks (\d+)", _gcs_log()))


def _create_topic(name: str) -> None:
    """Create a topic through this node's gateway."""
    admin = AdminClient({"bootstrap.servers": health.bootstrap(name), "log_level": 0})

    def is_created() -> bool:
        (creation,) = admin.create_topics([NewTopic(secrets.token_hex(4), 3)], request_timeout=10).values()
        return creation.exception() is None

    until(is_created, "a topic is created", looks=30)


def _repeat_for(seconds: float, step: Callable[[], None]) -> None:
    end_s = time.monotonic() + seconds
    while time.monotonic() < end_s:
        step()
        time.sleep(RENEWAL_S)


def _assert_no_deaths() -> None:
    assert not _deaths(), "Ray has declared a healthy node dead"


def _assert_not_suspended() -> None:
    assert not _is_suspended()


def _deaths() -> int:
    return _gcs_log().count("Node is dead because the health check failed")


def _gcs_log() -> str:
    (log,) = (folder() / _HEAD / "tmp/ray").glob("session_2*/logs/gcs_server.out")
    return log.read_text(errors="replace")


def _is_suspended() -> bool:
    return host.find([_HEAD], "gcs_server")[0].status() == psutil.STATUS_STOPPED


def _raylets() -> list[psutil.Process]:
    return host.find(network.NODES, "raylet")
