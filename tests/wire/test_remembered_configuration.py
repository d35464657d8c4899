"""No start, also of a copy, drops authentication, TLS, retention or the audit log because a setting was omitted."""

import pytest
import trustme
from confluent_kafka import KafkaError, Producer
from confluent_kafka.admin import AdminClient

from raylog.cli.main import run
from raylog.model.acls import Acl, AclFilter
from raylog.model.audit import AUDIT_TOPIC
from raylog.model.errors import RefusedDeploymentError
from raylog.model.protections import Protection
from raylog.model.security import ListenerSecurity
from tests.harness.cluster import PATIENCE_S
from tests.harness.load import assert_eventually
from tests.harness.standby import OFTEN, ends, status
from tests.harness.steady_producer import read_all
from tests.wire.test_branch_parents import later_time

SASL = {"security": ListenerSecurity(sasl=True), "broker_configs": {"super.users": "User:admin"}}
NO_SASL = {"waived": [Protection.SASL]}
ADMIN = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "SCRAM-SHA-512"}
ADMIN |= {"sasl.username": "admin", "sasl.password": "secret"}
ANY_ACL = Acl(2, "payroll", 3, "User:etl", "*", 3, 3)


@pytest.fixture
def start(make_cluster, tmp_path):
    seeds = iter(range(1, 100))
    return lambda name="cluster", **options: make_cluster(
        tmp_path / name, seed=next(seeds), default_wal="object", leaders_per_class=1, limits=OFTEN, **options
    )


def write(cluster, settings=()):
    producer = Producer({"bootstrap.servers": cluster.bootstrap, **dict(settings)})
    producer.produce("payroll", b"salary", partition=0)
    assert producer.flush(PATIENCE_S) == 0


def error_for_anonymous(cluster):
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap})
    error = admin.list_topics("payroll", PATIENCE_S).topics["payroll"].error
    return error and error.code()


def static_settings(cluster):
    return cluster.run(cluster.controller.watch_routes(0)).static_broker_configs


def copy_options(kind, original, tmp_path):
    url = (tmp_path / "copied").as_uri()
    if kind == "standby":
        return {"follow": original.store_url}
    commands = {
        "branch": ["branch", "create", original.store_url, url],
        "backup": ["store", "copy", "--from", original.store_url, "--to", url],
    }
    assert run(commands[kind]) == 0
    return {"store_url": url}


def test_a_secured_cluster_opens_only_on_request_and_then_stays_open(start):
    cluster = start(**SASL)
    cluster.add_user("admin", "secret")
    with pytest.raises(RefusedDeploymentError, match=r"requires SASL.*add --sasl.*add --no-sasl"):
        start()
    write(cluster, ADMIN)  # the refused start has fenced nothing
    cluster.stop()
    start(**NO_SASL).stop()
    assert error_for_anonymous(start()) is None


@pytest.mark.long
def test_a_cluster_without_authentication_keeps_enforcing_its_acls(start):
    setting = "allow.everyone.if.no.acl.found"
    cluster = start(broker_configs={setting: "true"})
    write(cluster)
    cluster.run(cluster.controller.create_acls([ANY_ACL]))
    cluster.stop()
    for options, error in (({}, KafkaError.TOPIC_AUTHORIZATION_FAILED), ({"broker_configs": {setting: "false"}}, None)):
        cluster = start(**options)
        assert error_for_anonymous(cluster) == error
        cluster.stop()
    start(broker_configs={setting: "true"}).stop()
    assert setting not in static_settings(start(**SASL))


@pytest.mark.long
@pytest.mark.parametrize("kind", ["standby", "branch", "backup"])
def test_a_copy_of_a_secured_cluster_opens_only_on_request(start, tmp_path, kind):
    original = start(**SASL)
    original.add_user("admin", "secret")
    write(original, ADMIN)
    options = copy_options(kind, original, tmp_path)
    with pytest.raises(RefusedDeploymentError, match="requires SASL"):
        start("copy", **options)
    copy = start("copy", **options, **NO_SASL)
    assert_eventually(lambda: error_for_anonymous(copy) is None, "the open copy serves the topic")


@pytest.mark.long
@pytest.mark.parametrize("kind", ["branch", "backup", "repeated backup", "updated backup", "backup of a backup"])
def test_a_copy_from_before_its_source_was_secured_opens_only_on_request(start, tmp_path, kind):
    original, url, between = start(), (tmp_path / "copied").as_uri(), (tmp_path / "between").as_uri()
    assert run(["branch", "history", original.store_url, "--keep", "1h"]) == 0
    write(original)
    while_open = later_time()
    original.stop()
    start(security=SASL["security"], broker_configs={"raylog.audit.enable": "true"}).stop()
    backup = ["store", "copy", "--verify", "--from", original.store_url, "--to"]
    past = [*backup, url, "--until", while_open]
    commands = {
        "branch": [["branch", "create", original.store_url, url, "--at", while_open]],
        "backup": [past],
        "repeated backup": [past, past],
        "updated backup": [past, [*backup, url]],
        "backup of a backup": [[*backup, between, "--until", while_open], [*backup[:4], between, "--to", url]],
    }
    for command in commands[kind]:
        assert run(command) == 0
    with pytest.raises(RefusedDeploymentError, match="requires SASL"):
        start("copy", store_url=url)
    secured = start("copy", store_url=url, **SASL)
    secured.add_user("admin", "secret")
    write(secured, ADMIN)
    assert static_settings(secured)["raylog.audit.enable"] == "true"
    secured.stop()
    opened = start("copy", store_url=url, **NO_SASL)
    assert error_for_anonymous(opened) is None
    assert read_all(opened.bootstrap, "payroll", [0])[0] == [b"salary"] * 2


@pytest.mark.long
@pytest.mark.parametrize("in_file", [{}, {"allow.everyone.if.no.acl.found": "true"}], ids=str)
def test_an_open_standby_denies_clients_but_replicates_once_its_primary_is_secured(start, in_file):
    primary = start("primary")
    write(primary)
    standby = start("standby", follow=primary.store_url, broker_configs=in_file)
    assert_eventually(lambda: ends(standby) == {"payroll": [1]}, "the record is copied")
    primary.stop()
    primary = start("primary", **SASL)
    primary.add_user("admin", "secret")
    write(primary, ADMIN)
    assert_eventually(lambda: ends(standby) == {"payroll": [2]}, "the next record is copied")
    assert_eventually(lambda: "denies all clients" in str(status(standby)), "the status gives the reason")
    standby.restart_controller()
    standby.await_routes()
    assert error_for_anonymous(standby) == KafkaError.TOPIC_AUTHORIZATION_FAILED
    standby.stop()
    with pytest.raises(RefusedDeploymentError, match="requires SASL"):
        start("standby", follow=primary.store_url)


@pytest.mark.long
@pytest.mark.parametrize("in_file", [{}, {"allow.everyone.if.no.acl.found": "true"}], ids=str)
def test_a_standby_that_allows_by_default_enforces_its_primarys_acls(start, in_file):
    primary = start("primary", broker_configs={"allow.everyone.if.no.acl.found": "true"})
    write(primary)
    primary.run(primary.controller.create_acls([ANY_ACL]))
    standby = start("standby", follow=primary.store_url, broker_configs=in_file)
    assert_eventually(lambda: ends(standby) == {"payroll": [1]}, "the record is copied")
    standby.restart_controller()
    standby.await_routes()
    assert error_for_anonymous(standby) == KafkaError.TOPIC_AUTHORIZATION_FAILED
    primary.run(primary.controller.delete_acls([AclFilter(*ANY_ACL)]))
    assert_eventually(lambda: error_for_anonymous(standby) is None, "the topic is open again")


@pytest.mark.long
def test_tls_and_client_certificates_are_remembered(start, tmp_path):
    authority = trustme.CA()
    authority.cert_pem.write_to_path(ca := str(tmp_path / "ca.pem"))
    authority.issue_cert("127.0.0.1").private_key_and_cert_chain_pem.write_to_path(own := str(tmp_path / "own.pem"))
    start(security=ListenerSecurity(certificate=own, client_ca=ca, sasl=True)).stop()
    with pytest.raises(RefusedDeploymentError, match="has no client certificates:"):
        start(security=ListenerSecurity(certificate=own, sasl=True))
    with pytest.raises(RefusedDeploymentError, match="has no client certificates or TLS:"):
        start(**SASL)
    start(**SASL, waived=[Protection.TLS]).stop()
    start(**SASL)


@pytest.mark.long
@pytest.mark.parametrize("is_earlier", [False, True])
@pytest.mark.parametrize("stored", ["user", "acl"])
def test_users_and_acls_imply_authentication_only_in_a_bucket_of_an_earlier_release(
    start, monkeypatch, stored, is_earlier
):
    with monkeypatch.context() as patch:
        if is_earlier:
            patch.setattr("raylog.controller.controller.record_configuration", lambda *_: None)
        cluster = start()
    cluster.add_user("etl", "secret") if stored == "user" else cluster.run(cluster.controller.create_acls([ANY_ACL]))
    cluster.stop()
    if is_earlier:
        with pytest.raises(RefusedDeploymentError, match="has users or ACLs"):
            start()
        start(**NO_SASL).stop()
    start()


@pytest.mark.long
@pytest.mark.parametrize("kind", ["restart", "standby", "branch", "backup"])
def test_omitted_retention_and_audit_settings_keep_their_values(start, tmp_path, kind):
    kept = {"log.retention.hours": "2400", "offsets.retention.minutes": "99999", "raylog.audit.enable": "true"}
    shorter = {"log.retention.bytes": "1000000"}
    original = start(broker_configs=kept | shorter | {"log.cleanup.policy": "compact", "num.partitions": "2"})
    assert not original.create_topic("payroll", 1, {}).error_code
    options = {} if kind == "restart" else copy_options(kind, original, tmp_path)
    original.stop()
    later = start(
        "cluster" if kind == "restart" else "copy", broker_configs={"log.cleanup.policy": "delete"}, **options
    )
    if kind == "standby":
        assert run(["standby", "promote", later.store_url]) == 0
    for _ in range(2):
        settings = static_settings(later)
        assert settings.items() >= (kept | {"log.cleanup.policy": "delete"}).items()
        assert ("log.retention.bytes" in settings, "num.partitions" in settings) == (kind == "restart", False)
        assert AUDIT_TOPIC in later.run(later.controller.watch_routes(0)).topics
        later.restart_controller()


def test_any_synonym_replaces_a_recorded_retention(start):
    start(broker_configs={"log.retention.ms": "-1"}).stop()
    start(broker_configs={"log.retention.hours": "1"}).stop()
    assert {name for name in static_settings(start()) if name.startswith("log.")} == {"log.retention.hours"}
