"""The console of an in-process cluster, as browsers use it."""

import signal
import socket
import ssl
import subprocess
import sys
import threading
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import psutil
import pytest
import trustme
from confluent_kafka import Consumer, Producer, TopicPartition

from raylog.client.cluster import Cluster
from raylog.console.door import AUTO, ConsoleLauncher, reserve
from raylog.console.registry import ConsoleConfig
from raylog.controller.placement.node import Node
from raylog.model.errors import InvalidError
from raylog.model.runtime.clock import SystemClock
from raylog.model.security import ListenerSecurity
from tests.harness.console import Browser, running_console
from tests.harness.console_groups import share_group_with_letters
from tests.harness.load import until

pytestmark = pytest.mark.long


@pytest.fixture(scope="module")
def address(shared_cluster: Any) -> Iterator[str]:
    with running_console(shared_cluster.bootstrap) as address:
        yield address


@pytest.fixture
def browser(address: str) -> Browser:
    found = Browser(address)
    found.session()
    return found


def test_the_overview_shows_the_clusters_components(shared_cluster: Any, browser: Browser, new_topic: Any) -> None:
    topic = new_topic(partitions=3)
    seen = browser.ask("GET", "/overview")
    assert {node["address"] for node in seen["brokers"]} == set(shared_cluster.addresses)
    assert {leader["leader"] for leader in seen["leaders"]} >= set(shared_cluster.leaders_of(topic))
    assert seen["partitions"] >= 3
    assert seen["attention"] == []


def test_the_cost_panel_says_why_the_given_metrics_cannot_be_read(shared_cluster: Any) -> None:
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        url = f"http://127.0.0.1:{closed.getsockname()[1]}/metrics"
        with running_console(shared_cluster.bootstrap, metrics=[f"{url}?token=hidden"]) as address:
            browser = Browser(address)
            browser.session()
            until(lambda: "30 seconds" not in browser.ask("GET", "/cost")["reason"], "the first sample")
            assert f"from {url}?token=*** (Connection refused)" in browser.ask("GET", "/cost")["reason"]


def test_the_cost_panel_asks_for_metrics_if_none_were_given(browser: Browser) -> None:
    until(lambda: "30 seconds" not in browser.ask("GET", "/cost")["reason"], "the first sample")
    assert "use 'raylog console --metrics URL'" in browser.ask("GET", "/cost")["reason"]


def test_topic_lifecycle(browser: Browser) -> None:
    browser.ask("POST", "/topics", {"name": "seen", "partitions": 2, "settings": {"retention.ms": 3_600_000}})
    (row,) = browser.ask("GET", "/topics", search="SEE")["rows"]
    assert (row["name"], row["partitions"], row["settings"]) == ("seen", 2, {"retention.ms": "3600000"})
    browser.ask("POST", "/topics/seen/settings", {"name": "cleanup.policy", "value": "compact"})
    browser.ask("POST", "/topics/seen/settings", {"name": "retention.ms", "value": None})
    own = {entry["name"]: entry["value"] for entry in browser.ask("GET", "/topics/seen/settings") if entry["is_own"]}
    assert own == {"cleanup.policy": "compact"}
    browser.ask("POST", "/topics/seen/partitions", {"count": 3})
    assert len(browser.ask("GET", "/topics/seen")["partitions"]) == 3
    assert "seen:2 is led by leader" in browser.ask("GET", "/topics/seen/partitions/2/reason")["reason"]
    assert "already exists" in browser.ask("POST", "/topics", {"name": "seen"}, fails=400)
    assert "retention.ms" in browser.ask(
        "POST", "/topics/seen/settings", {"name": "retention.ms", "value": "soon"}, fails=400
    )
    browser.ask("DELETE", "/topics/seen")
    assert browser.ask("GET", "/topics", search="seen")["rows"] == []
    assert "no topic 'seen'" in browser.ask("GET", "/topics/seen", fails=400)


def test_records_are_produced_found_and_shown_unchanged(browser: Browser, new_topic: Any) -> None:
    topic = new_topic(partitions=3)
    hostile = "<img src=x onerror=alert(1)>"
    for number in range(6):
        body = {"key": f"k{number}", "value": f"{hostile} {number}", "headers": [[hostile, None]]}
        written = browser.ask("POST", f"/records/{topic}", body)
    whole = browser.ask("GET", f"/records/{topic}/{written['partition']}/{written['offset']}")
    assert (whole["value"]["text"], whole["headers"]) == (f"{hostile} 5", [[hostile, None]])

    def found(**query: object) -> list[str]:
        parts = browser.ask("GET", f"/records/{topic}", **query)
        return [row["key"]["text"] for part in parts for row in part["records"]]

    assert found(count=5) == ["k5", "k4", "k3", "k2", "k1"]
    assert found(order="oldest", count=2) == ["k0", "k1"]
    assert found(text="ALERT(1)> 3") == ["k3"]
    assert len(found(partition=written["partition"], offset=written["offset"])) == 1
    end = browser.ask("GET", f"/records/{topic}")[0]["end"]
    assert found(after=end) == []
    browser.ask("POST", f"/records/{topic}", {"key": "late", "value": None})
    assert found(after=end) == ["late"]
    assert "has no partition 9" in browser.ask("GET", f"/records/{topic}", partition=9)[-1]["error"]


def test_every_page_is_the_same_file_and_loads_no_external_resources(browser: Browser) -> None:
    page = browser.page("/topics/any%2Fname")
    assert page == browser.page("/")
    assert "//" not in page.replace("<!doctype", "")
    assert "default-src 'none'; script-src 'self'; style-src 'self'" in browser.headers["Content-Security-Policy"]
    script = page.split('type="module" src="')[1].split('"')[0]
    assert "frame" in browser.page(script)
    assert "immutable" in browser.headers["Cache-Control"]


def test_a_foreign_host_and_a_missing_token_are_refused(address: str, browser: Browser) -> None:
    assert "host name is not allowed" in browser.ask("GET", "/overview", fails=421, host="evil.example")
    stranger = Browser(address)
    assert "reload the page" in stranger.ask("POST", "/logout", fails=403)
    stranger.token = browser.token
    assert "reload the page" in stranger.ask("POST", "/logout", fails=403)


def test_browsers_connections_can_be_encrypted(shared_cluster: Any, tmp_path: Path) -> None:
    authority, path = trustme.CA(), tmp_path / "console.pem"
    authority.issue_cert("127.0.0.1").private_key_and_cert_chain_pem.write_to_path(str(path))
    trust = ssl.create_default_context()
    authority.configure_trust(trust)
    with (
        running_console(shared_cluster.bootstrap, certificate=str(path)) as address,
        urllib.request.urlopen(f"{address}/api/session", context=trust, timeout=60) as answer,
    ):
        assert "Secure" in answer.headers["Set-Cookie"]


def test_the_console_of_a_server_starts_with_its_first_visitor(shared_cluster: Any, tmp_path: Path) -> None:
    served = ConsoleConfig(
        cluster=Cluster(bootstrap=shared_cluster.bootstrap, timeout_s=15.0, properties={}), needs_login=False
    )
    bound = reserve("127.0.0.1:0")
    assert bound is not None
    door = ConsoleLauncher(bound, served, str(tmp_path), SystemClock())
    door.open()
    own = psutil.Process()
    assert not [child for child in own.children() if "raylog.console" in child.cmdline()]
    browser = Browser(door.url)
    assert browser.session()["is_logged_in"]
    assert browser.ask("GET", "/overview")["brokers"]
    (child,) = (child for child in own.children() if "raylog.console" in child.cmdline())
    door.close()
    assert not child.is_running()
    with pytest.raises(OSError, match="refused"):
        browser.session()


def test_the_command_serves_until_it_is_interrupted(shared_cluster: Any) -> None:
    command = [sys.executable, "-m", "raylog.cli.main", "console", "-b", shared_cluster.bootstrap]
    with subprocess.Popen([*command, "--listen", "127.0.0.1:0"], stderr=subprocess.PIPE, text=True) as process:
        assert process.stderr is not None
        browser = Browser(process.stderr.readline().split()[1])
        assert browser.session()["cluster"] == shared_cluster.bootstrap
        process.send_signal(signal.SIGINT)
        assert process.wait(60) == 0


def test_a_second_server_takes_the_next_port_unless_one_was_named() -> None:
    first, second = reserve(AUTO), reserve(AUTO)
    assert first is not None and second is not None
    with first, second:
        (host, port), other = first.getsockname(), second.getsockname()
        assert host == "127.0.0.1" and port != other[1]
        with pytest.raises(InvalidError, match="cannot be used"):
            reserve(f"{host}:{port}")
    assert reserve("") is None


def test_console_users_authenticate_as_users_of_the_cluster(make_cluster: Any) -> None:
    security = ListenerSecurity(sasl=True, plain_without_tls=True)
    cluster = make_cluster(security=security, broker_configs={"super.users": "User:root"})
    cluster.add_user("root", "toor")
    cluster.add_user("guest", "guest")
    properties = {"security.protocol": "sasl_plaintext"}
    with running_console(cluster.bootstrap, needs_login=True, **properties) as address:
        root, guest = Browser(address), Browser(address)
        assert not root.session()["is_logged_in"]
        assert root.ask("GET", "/overview", fails=401) == "Log in first."
        assert "Cannot authenticate" in root.ask("POST", "/login", {"user": "root", "password": "wrong"}, fails=400)
        assert root.log_in("root", "toor")["user"] == "root"
        assert root.ask("GET", "/overview")["leaders"] is not None
        guest.session()
        guest.log_in("guest", "guest")
        assert guest.ask("GET", "/overview")["leaders"] is None, "only the cluster's administrators see its load"
        assert root.ask("GET", "/branches")["branches"] == []
        assert "require permission to alter the cluster" in guest.ask("GET", "/branches", fails=400)
        root.ask("POST", "/topics", {"name": "secret"})
        assert [row["name"] for row in root.ask("GET", "/topics")["rows"]] == ["secret"]
        assert guest.ask("GET", "/topics")["rows"] == []
        assert "administrator" in guest.ask("POST", "/topics", {"name": "mine"}, fails=403)
        assert "no topic" in guest.ask("GET", "/records/secret")[-1]["error"]
        root._welcomed(root.ask("POST", "/logout"))
        assert root.ask("GET", "/overview", fails=401)


def test_the_doctor_says_what_needs_attention(shared_cluster: Any, browser: Browser, new_topic: Any) -> None:
    topic = new_topic(retention_ms="1000")
    while topic not in str(seen := browser.ask("POST", "/doctor")):
        threading.Event().wait(0.2)
    assert seen["error"] == ""
    (found,) = (one for one in seen["findings"] if one["check"] == "retention-below-its-interval")
    assert found["command"].endswith(f"-b {shared_cluster.bootstrap} {topic}")
    assert browser.ask("GET", "/doctor")["findings"] == seen["findings"]


def test_a_lagging_group_is_explained_and_its_offsets_are_reset(
    shared_cluster: Any, browser: Browser, new_topic: Any
) -> None:
    topic, name = new_topic(), "late <b>group"
    producer = Producer({"bootstrap.servers": shared_cluster.bootstrap})
    for _ in range(10):
        producer.produce(topic, b"x")
    producer.flush()
    reader = Consumer({"bootstrap.servers": shared_cluster.bootstrap, "group.id": name})
    reader.commit(offsets=[TopicPartition(topic, 0, 2)], asynchronous=False)
    reader.close()
    (row,) = browser.ask("GET", "/groups", search="late <b>")["rows"]
    assert (row["group"], row["lag"], row["state"]) == (name, 8, "empty")
    path = f"/groups/{name}"
    seen = browser.ask("GET", path)
    assert seen["verdict"].startswith("The group has lag but no active consumers")
    assert seen["reasons"][0].startswith("Start the group's consumers")

    moved = {"topic": topic, "partition": 0, "before": 2, "after": 10}
    assert browser.ask("POST", f"{path}/offsets", {"to": "latest", "preview": True}) == [moved]
    assert browser.ask("GET", path)["offsets"][0]["committed"] == 2, "a preview moves nothing"
    assert browser.ask("POST", f"{path}/offsets", {"to": "latest"}) == [moved]
    assert browser.ask("GET", path)["verdict"] == "The group has no lag."
    assert "either 'to' (a position) or 'by'" in browser.ask("POST", f"{path}/offsets", {}, fails=400)
    browser.ask("DELETE", path)
    assert "There is no group" in browser.ask("GET", path, fails=400)


def test_a_groups_pending_dead_letters_are_counted(shared_cluster: Any, browser: Browser, new_topic: Any) -> None:
    with share_group_with_letters(shared_cluster.bootstrap, "counted", new_topic(), "dlq.counted"):
        assert browser.ask("GET", "/groups/counted")["verdict"].endswith(". 3 dead letters are pending.")
        browser.ask("POST", "/groups/counted/letters", {"letters": [[0, 2]]})
        assert browser.ask("GET", "/groups/counted")["letters"] == {"count": 2, "are_all": True, "error": None}
        browser.ask("POST", "/groups/counted/letters", {})
        assert "dead letter" not in browser.ask("GET", "/groups/counted")["verdict"]


def test_permissions_are_granted_and_revoked(make_cluster: Any) -> None:
    security = ListenerSecurity(sasl=True, plain_without_tls=True)
    cluster = make_cluster(security=security, broker_configs={"super.users": "User:root"})
    cluster.add_user("root", "toor")
    with running_console(cluster.bootstrap, needs_login=True, **{"security.protocol": "sasl_plaintext"}) as address:
        root, guest = Browser(address), Browser(address)
        root.session()
        root.log_in("root", "toor")
        root.ask("POST", "/users", {"user": "<i>guest", "password": "guest"})
        root.ask(
            "POST", "/users/<i>guest/rights", {"consume": ["orders*"], "groups": ["readers"], "hosts": ["10.1.0.0/16"]}
        )
        (seen,) = (one for one in root.ask("GET", "/users")["users"] if one["user"] == "<i>guest")
        assert [(one["operations"], one["resource"], one["name"], one["host"]) for one in seen["rights"]] == [
            (["read"], "group", "readers", "10.1.0.0/16"),
            (["read"], "topic", "orders*", "10.1.0.0/16"),
        ]
        guest.session()
        guest.log_in("<i>guest", "guest")
        assert guest.ask("POST", "/users", {"user": "thief", "password": "x"}, fails=403)
        assert "Nodes require permission to alter" in guest.ask("POST", "/nodes/n/drain", {"drain": True}, fails=400)
        assert root.ask("DELETE", "/users/<i>guest/rights") == {"removed": 2}
        root.ask("DELETE", "/users/<i>guest")
        assert "<i>guest" not in str(root.ask("GET", "/users"))
        assert "Specify at least one topic" in root.ask("POST", "/users/x/rights", {}, fails=400)


def test_quotas_are_set_and_removed(browser: Browser) -> None:
    etl = {"client-id": "etl"}
    browser.ask("POST", "/quotas", {"entity": etl, "produce": "10MiB", "consume": ""})
    assert browser.ask("GET", "/quotas") == [{"entity": etl, "produce": 10 << 20, "consume": None}]
    assert "'fast'" in browser.ask("POST", "/quotas", {"entity": etl, "produce": "fast"}, fails=400)
    assert "300 has no unit" in browser.ask("POST", "/quotas", {"entity": etl, "produce": "300"}, fails=400)
    browser.ask("POST", "/quotas", {"entity": etl, "cpu": "12.5", "mutations": "3"})
    browser.ask("POST", "/quotas", {"entity": etl, "mutations": ""})
    assert browser.ask("GET", "/quotas") == [{"entity": etl, "produce": 10 << 20, "consume": None, "cpu": 12.5}]
    browser.ask("POST", "/quotas", {"entity": etl, "produce": "", "consume": "", "cpu": ""})
    assert browser.ask("GET", "/quotas") == []


def test_an_open_transaction_is_aborted(shared_cluster: Any, browser: Browser, new_topic: Any) -> None:
    topic = new_topic()
    producer = Producer({"bootstrap.servers": shared_cluster.bootstrap, "transactional.id": "half done"})
    producer.init_transactions(30)
    producer.begin_transaction()
    producer.produce(topic, b"x")
    producer.flush()
    (row,) = browser.ask("GET", "/transactions")["rows"]
    assert (row["transactional_id"], row["state"], row["partitions"]) == ("half done", "Ongoing", [f"{topic}-0"])
    browser.ask("DELETE", "/transactions/half done")
    assert browser.ask("GET", "/transactions")["rows"] == []
    assert browser.ask("GET", "/transactions", all="true", search="HALF")["total"] == 1


def test_partitions_are_moved(shared_cluster: Any, browser: Browser, new_topic: Any) -> None:
    topic = new_topic(partitions=2)
    first, second = shared_cluster.leaders_of(topic)
    assert second in [row["leader"] for row in browser.ask("GET", "/moves")["leaders"]]
    assert browser.ask("POST", "/moves", {"partitions": f"{topic}:0", "to": second}) == {"moving": 1}
    while browser.ask("GET", "/moves")["under_way"]:
        threading.Event().wait(0.05)
    assert shared_cluster.leaders_of(topic) == [second, second]
    assert "no partition '9'" in browser.ask("POST", "/moves", {"partitions": f"{topic}:9", "to": first}, fails=400)
    assert "There is no leader 99" in browser.ask("POST", "/moves", {"partitions": topic, "to": 99}, fails=400)


def test_a_node_is_drained_and_serves_again(make_cluster: Any, make_topic: Any) -> None:
    cluster = make_cluster(zones=("east", "west"))
    nodes = [
        Node(name=f"node-{n}", zone=zone, mounts={"file": "", "object": ""}) for n, zone in enumerate(cluster.zones)
    ]
    cluster.run(cluster._running.controller.see_nodes(nodes))
    topic = make_topic(cluster)(4)
    with running_console(cluster.bootstrap) as address:
        browser = Browser(address)
        browser.session()
        assert [node["node"] for node in browser.ask("GET", "/moves")["nodes"]] == ["node-0", "node-1"]
        browser.ask("POST", "/nodes/node-1/drain", {"drain": True})
        while len(set(cluster.leaders_of(topic))) > 1 or browser.ask("GET", "/moves")["under_way"]:
            threading.Event().wait(0.1)
        assert browser.ask("GET", "/moves")["nodes"][1]["is_draining"]
        assert "last one that is not drained" in browser.ask("POST", "/nodes/node-0/drain", {"drain": True}, fails=400)
        assert "There is no node 'x'" in browser.ask("POST", "/nodes/x/drain", {"drain": True}, fails=400)
        browser.ask("POST", "/nodes/node-1/drain", {"drain": False})
        assert not browser.ask("GET", "/moves")["nodes"][1]["is_draining"]


def test_records_are_counted_without_transaction_markers(shared_cluster: Any, browser: Browser, new_topic: Any) -> None:
    topic = new_topic()
    producer = Producer({"bootstrap.servers": shared_cluster.bootstrap, "transactional.id": "counted"})
    producer.init_transactions(30)

    def partition() -> tuple[int, int, int, bool]:
        (row,) = browser.ask("GET", f"/topics/{topic}")["partitions"]
        return row["begin"], row["end"], row["records"], row["is_exact"]

    for expected in ((0, 4, 3, True), (0, 8, 6, True)):
        producer.begin_transaction()
        for _ in range(3):
            producer.produce(topic, b"x")
        producer.commit_transaction(30)
        until(lambda: partition() == expected, "the count")  # noqa: B023 (called within the iteration)
    admin = Cluster(bootstrap=shared_cluster.bootstrap, timeout_s=30).admin
    (deleted,) = admin.delete_records([TopicPartition(topic, 0, 1)]).values()
    deleted.result(30)
    until(lambda: partition() == (1, 8, 5, True), "the count without the first record")


def test_settings_take_units_and_a_new_topics_retention_needs_one(browser: Browser) -> None:
    assert "needs a unit" in browser.ask("POST", "/topics", {"name": "units", "retention": "7"}, fails=400)
    browser.ask("POST", "/topics", {"name": "units", "retention": "7d", "settings": {"retention.bytes": "1GiB"}})
    browser.ask("POST", "/topics/units/settings", {"name": "segment.ms", "value": "2h"})
    assert browser.ask("GET", "/topics/units")["configs"] == {
        "retention.ms": "604800000",
        "retention.bytes": "1073741824",
        "segment.ms": "7200000",
    }
