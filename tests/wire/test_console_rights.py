"""What each route of the console gives a user without permissions, and a session whose password is no longer valid."""

import socket
from collections.abc import Iterator
from contextlib import ExitStack
from typing import Any, NamedTuple

import pytest
from confluent_kafka import TopicPartition

from raylog.client.cluster import Cluster
from raylog.client.connection import ask
from raylog.console.registry import routes
from raylog.model.acls import CLUSTER_NAME, Operation, Pattern, Permission, Resource
from raylog.model.security import ListenerSecurity
from tests.harness.cluster import running
from tests.harness.console import Browser, running_console
from tests.harness.console_schemas import logged_in
from tests.harness.load import until

NAMES = {
    "topic": "secret",
    "group": "secret-group",
    "transactional_id": "secret-id",
    "user": "root",
    "node": "n",
    "partition": "0",
    "offset": "0",
}


class Decision(NamedTuple):
    """The response to a user without permissions. With the status 200, it must also name nothing secret."""

    status: int
    text: str
    body: Any = None


DESCRIBE = "needs the Describe permission on the cluster"
ALTER = "permission to alter the cluster"
NO_TOPIC = "no topic 'secret'"
NO_GROUP = "secret-group"
DENIED = "authoriz"
SCHEMAS = "needs READ on the topic _schemas"
NO_ROWS = "'total': 0"

DECISIONS = {
    "GET /audit": Decision(200, "'records': []"),
    "GET /branches": Decision(400, ALTER),
    "GET /cost": Decision(403, DESCRIBE),
    "GET /doctor": Decision(200, "findings"),
    "POST /doctor": Decision(200, "findings"),
    "GET /groups": Decision(200, NO_ROWS),
    "GET /groups/{group}": Decision(403, DENIED),
    "DELETE /groups/{group}": Decision(403, DENIED),
    "POST /groups/{group}/offsets": Decision(403, DENIED, {"to": "earliest"}),
    "GET /groups/{group}/letters": Decision(400, NO_GROUP),
    "POST /groups/{group}/letters": Decision(400, NO_GROUP),
    "GET /moves": Decision(400, DENIED),
    "POST /moves": Decision(400, NO_TOPIC, {"partitions": "secret", "to": 0}),
    "POST /nodes/{node}/drain": Decision(400, ALTER, {"drain": True}),
    "GET /overview": Decision(200, "'leaders': None, 'topics': 0, 'partitions': 0"),
    "GET /producers": Decision(400, DENIED),
    "GET /quotas": Decision(503, DENIED),
    "POST /quotas": Decision(400, DENIED, {"entity": {"user": "root"}, "produce": "1"}),
    "GET /rates": Decision(403, DESCRIBE),
    "GET /records/{topic}": Decision(200, NO_TOPIC),
    "POST /records/{topic}": Decision(400, NO_TOPIC, {"value": "x"}),
    "GET /records/{topic}/lines": Decision(200, NO_TOPIC),
    "GET /records/{topic}/partitioners": Decision(200, "choices"),
    "GET /records/{topic}/partitions": Decision(400, NO_TOPIC),
    "GET /records/{topic}/subject": Decision(400, SCHEMAS),
    "GET /records/{topic}/subjects": Decision(400, SCHEMAS),
    "POST /records/{topic}/transactions": Decision(400, NO_TOPIC, {"records": [[0, 0]]}),
    "GET /records/{topic}/{partition}/{offset}": Decision(400, NO_TOPIC),
    "GET /schemas": Decision(400, SCHEMAS),
    "GET /schemas/diff": Decision(400, SCHEMAS),
    "GET /schemas/version": Decision(400, SCHEMAS),
    "GET /topics": Decision(200, NO_ROWS),
    "POST /topics": Decision(403, "administrator", {"name": "mine"}),
    "GET /topics/{topic}": Decision(400, NO_TOPIC),
    "DELETE /topics/{topic}": Decision(403, "administrator"),
    "GET /topics/{topic}/groups": Decision(200, "[]"),
    "POST /topics/{topic}/partitions": Decision(400, NO_TOPIC, {"count": 5}),
    "GET /topics/{topic}/partitions/{partition}/reason": Decision(400, DENIED),
    "DELETE /topics/{topic}/records": Decision(400, NO_TOPIC),
    "GET /topics/{topic}/settings": Decision(400, DENIED),
    "POST /topics/{topic}/settings": Decision(403, "administrator", {"name": "retention.ms", "value": "1"}),
    "GET /topics/{topic}/wal": Decision(200, "{'wal': None}"),
    "GET /transactions": Decision(200, NO_ROWS),
    "DELETE /transactions/{transactional_id}": Decision(400, "no transactional id"),
    "GET /users": Decision(403, DESCRIBE),
    "POST /users": Decision(403, DESCRIBE, {"user": "new", "password": "x"}),
    "DELETE /users/{user}": Decision(403, DESCRIBE),
    "POST /users/{user}/password": Decision(403, DESCRIBE, {"password": "x"}),
    "POST /users/{user}/rights": Decision(400, DENIED, {"consume": ["*"]}),
    "DELETE /users/{user}/rights": Decision(503, DENIED),
    "GET /zones": Decision(400, DENIED),
}


def test_every_route_has_a_decision() -> None:
    assert {f"{route.method} {route.path}" for route in routes()} == DECISIONS.keys()


class Console(NamedTuple):
    address: str
    root: Browser
    cluster: Cluster

    def new_user(self, name: str) -> Browser:
        self.root.ask("POST", "/users", {"user": name, "password": name})
        return logged_in(self.address, name)


@pytest.fixture(scope="module")
def console(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Console]:
    """A console whose cluster has a topic with a record, a group and an open transaction, all named secret."""
    security = ListenerSecurity(sasl=True, plain_without_tls=True)
    protocol = {"security.protocol": "sasl_plaintext"}
    with (
        running(tmp_path_factory.mktemp("c"), security=security, broker_configs={"super.users": "User:root"}) as served,
        running_console(served.bootstrap, needs_login=True, **protocol) as address,
    ):
        served.add_user("root", "root")
        root = logged_in(address, "root")
        root.ask("POST", "/topics", {"name": "secret", "partitions": 1})
        root.ask("POST", "/records/secret", {"value": "secret-value"})
        credentials = {"sasl.mechanism": "SCRAM-SHA-512", "sasl.username": "root", "sasl.password": "root"}
        cluster = Cluster(bootstrap=served.bootstrap, timeout_s=30, properties=protocol | credentials)
        reader = cluster.consumer({"group.id": "secret-group"})
        reader.commit(offsets=[TopicPartition("secret", 0, 1)], asynchronous=False)
        reader.close()
        producer = cluster.producer({"transactional.id": "secret-id", "transaction.timeout.ms": 900_000})
        producer.init_transactions(30)
        producer.begin_transaction()
        producer.produce("secret", b"secret-value")
        assert producer.flush(30) == 0
        yield Console(address, root, cluster)


@pytest.fixture(scope="module")
def guest(console: Console) -> Browser:
    return console.new_user("guest")


def send(browser: Browser, route: str, status: int) -> str:
    method, path = route.split()
    return str(browser.ask(method, path.format(**NAMES), DECISIONS[route].body, fails=0 if status == 200 else status))


@pytest.mark.long
@pytest.mark.parametrize("route", DECISIONS)
def test_a_user_without_permissions_sees_and_changes_nothing(console: Console, guest: Browser, route: str) -> None:
    decision = DECISIONS[route]
    said = send(guest, route, decision.status)
    assert decision.text in said
    if decision.status == 200:
        assert "secret" not in said.replace(NO_TOPIC, "").replace("topics create secret", "")
    if not route.startswith("GET"):
        topic = console.root.ask("GET", "/topics/secret")
        assert (topic["configs"], [(row["begin"], row["end"]) for row in topic["partitions"]]) == ({}, [(0, 2)])
        assert console.root.ask("GET", "/groups/secret-group")["offsets"][0]["committed"] == 1
        assert console.root.ask("GET", "/transactions")["total"] == 1


@pytest.mark.long
@pytest.mark.parametrize("change", [("DELETE", "", None), ("POST", "/password", {"password": "other"})])
def test_a_session_ends_with_its_password(console: Console, change: tuple[str, str, Any]) -> None:
    method, suffix, body = change
    name = f"leaver-{method}"
    first = console.new_user(name)
    browsers = {route: logged_in(console.address, name) for route in DECISIONS}
    assert first.ask("GET", "/overview")["brokers"]
    console.root.ask(method, f"/users/{name}{suffix}", body)
    until(lambda: not first.session()["is_logged_in"], "the gateway to learn of the change")
    for route, browser in browsers.items():
        assert send(browser, route, 401) == "Log in first."


@pytest.mark.long
def test_traffic_and_cost_follow_the_describe_permission(console: Console) -> None:
    watcher = console.new_user("watcher")
    acl = {
        "resource_type": Resource.CLUSTER,
        "resource_name": CLUSTER_NAME,
        "resource_pattern_type": Pattern.LITERAL,
        "principal": "User:watcher",
        "host": "*",
        "operation": Operation.DESCRIBE,
        "permission_type": Permission.ALLOW,
    }
    ask(console.cluster, 30, 3, creations=[acl])
    assert "written_bytes" in watcher.ask("GET", "/rates")
    assert watcher.ask("GET", "/cost")
    assert watcher.ask("GET", "/overview")["is_whole"]
    assert "uthoriz" in watcher.ask("POST", "/users/root/password", {"password": "x"}, fails=400)
    console.root.ask("DELETE", "/users/watcher/rights")
    assert DESCRIBE in watcher.ask("GET", "/rates", fails=403)
    assert not watcher.ask("GET", "/overview")["is_whole"]


@pytest.mark.long
def test_the_doctor_reads_no_metrics_for_a_user_who_may_not_describe_the_cluster(console: Console) -> None:
    properties = {"security.protocol": "sasl_plaintext"}
    console.new_user("patient")
    with ExitStack() as stack:
        closed = stack.enter_context(socket.socket())
        closed.bind(("127.0.0.1", 0))
        metrics = [f"http://127.0.0.1:{closed.getsockname()[1]}/metrics"]
        served = running_console(console.cluster.bootstrap, needs_login=True, metrics=metrics, **properties)
        address = stack.enter_context(served)
        root, patient = logged_in(address, "root"), logged_in(address, "patient")
        patient.ask("POST", "/doctor")
        until(lambda: all(one.ask("GET", "/doctor")["at_ms"] for one in (root, patient)), "the health checks")
        assert metrics[0] in str(root.ask("GET", "/doctor"))
        seen = str(patient.ask("GET", "/doctor"))
        assert metrics[0] not in seen
        assert "secret" not in seen


@pytest.mark.long
@pytest.mark.parametrize(("kind", "is_exact"), [("consume", True), ("produce", False)])
def test_a_granted_user_sees_her_topics_without_their_settings(console: Console, kind: str, is_exact: bool) -> None:
    user, topic = console.new_user(kind), f"{kind}.orders"
    console.root.ask("POST", f"/users/{kind}/rights", {kind: [f"{kind}.*"]})
    console.root.ask("POST", "/topics", {"name": topic, "partitions": 1, "retention": "1d"})
    console.root.ask("POST", f"/records/{topic}", {"value": "x"})
    assert [(row["name"], row["settings"]) for row in user.ask("GET", "/topics")["rows"]] == [(topic, {})]
    seen = user.ask("GET", f"/topics/{topic}")
    assert (seen["configs"], seen["cost"]) == (None, None)
    assert [(row["records"], row["is_exact"]) for row in seen["partitions"]] == [(1, is_exact)]
    assert user.ask("GET", f"/topics/{topic}/groups") == []


@pytest.mark.long
def test_creating_a_user_and_changing_a_password_are_not_confused(console: Console) -> None:
    assert "already exists" in console.root.ask("POST", "/users", {"user": "root", "password": "x"}, fails=400)
    logged_in(console.address, "root")
    assert "no user 'gone'" in console.root.ask("POST", "/users/gone/password", {"password": "x"}, fails=400)
