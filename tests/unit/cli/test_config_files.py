"""Kafka's own files, paths and misplaced settings in the configuration of ``raylog serve``."""

from collections.abc import Callable
from pathlib import Path

import pytest
import trustme

from raylog.cli.cluster_options import cluster_config, with_admin
from raylog.model.config import ClusterConfig
from raylog.model.errors import InvalidError
from raylog.model.limits import Limits
from raylog.model.settings import broker_config
from raylog.model.settings.broker_config_keys import find
from raylog.model.settings.listener_settings import listeners_of
from raylog.model.settings.unused_settings import UNUSED_SETTINGS
from raylog.storage.stores.store_url import local_folder

Load = Callable[..., ClusterConfig]

COMMON = """
num.network.threads=3
num.io.threads=8
socket.send.buffer.bytes=102400
socket.receive.buffer.bytes=102400
socket.request.max.bytes=104857600
log.dirs=/tmp/kafka-logs
num.partitions=4
num.recovery.threads.per.data.dir=2
offsets.topic.replication.factor=1
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
log.retention.hours=168
log.segment.bytes=1073741824
log.retention.check.interval.ms=300000
"""
KRAFT = """
node.id=1
controller.quorum.bootstrap.servers=localhost:9093
inter.broker.listener.name=PLAINTEXT
controller.listener.names=CONTROLLER
listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_SSL:SASL_SSL
share.coordinator.state.topic.replication.factor=1
share.coordinator.state.topic.min.isr=1
"""
COMBINED = """
process.roles=broker,controller
listeners=PLAINTEXT://:9092,CONTROLLER://:9093
advertised.listeners=PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093
"""
BROKER = "process.roles=broker\nlisteners=PLAINTEXT://localhost:9092\n"
ZOOKEEPER = "broker.id=0\nzookeeper.connect=localhost:2181\nzookeeper.connection.timeout.ms=18000\n"
STANDARD_AUTHORIZER = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n"
JAAS = "listener.name.sasl_plaintext.scram-sha-256.sasl.jaas.config=org.apache.kafka.common.security."


@pytest.fixture
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    for name in ("home", "current"):
        (tmp_path / name).mkdir()
    monkeypatch.setenv("HOME", str(tmp_path / "home"))
    monkeypatch.chdir(tmp_path / "current")
    return tmp_path / "home"


@pytest.fixture
def toml(home: Path) -> Load:
    def load(text: str, **options: str | bool) -> ClusterConfig:
        (home / "raylog.toml").write_text(text, encoding="utf-8")
        return cluster_config(Path("~/raylog.toml"), None, joins=False, **options)

    return load


@pytest.fixture
def kafkas(home: Path) -> Load:
    def load(text: str, encoding: str = "utf-8") -> ClusterConfig:
        (home / "server.properties").write_text(text, encoding=encoding)
        return cluster_config(home / "server.properties", None, joins=False)

    return load


@pytest.fixture
def pem(home: Path) -> str:
    authority = trustme.CA()
    authority.issue_cert("localhost").private_key_and_cert_chain_pem.write_to_path(home / "server.pem")
    return str(home / "server.pem")


def refusal(load: Load, text: str) -> str:
    with pytest.raises(InvalidError) as raised:
        load(text)
    assert not list(Path().iterdir()), "a rejected configuration creates no folder"
    return str(raised.value)


@pytest.mark.parametrize(
    ("text", "bind"),
    [(KRAFT + COMBINED, "0.0.0.0:9092"), (KRAFT + BROKER, "localhost:9092"), (ZOOKEEPER, "127.0.0.1:9092")],
    ids=["combined", "broker", "zookeeper"],
)
def test_kafkas_shipped_settings_work_in_both_formats(
    kafkas: Load, toml: Load, capsys: pytest.CaptureFixture[str], text: str, bind: str
) -> None:
    config = kafkas(COMMON + text)
    assert [str(listener.bind) for listener in listeners_of(config)] == [bind]
    assert broker_config.effective(broker_config.validate(config.broker, at_start=True)).num_partitions == 4
    (message,) = capsys.readouterr().err.splitlines()
    assert "log.dirs" in message and "num.io.threads" in message and "num.partitions" not in message
    pairs = (line.split("=") for line in (COMMON + text).split())
    assert toml("[broker]\n" + "".join(f'"{name}" = "{value}"\n' for name, value in pairs)) == config


def test_the_remedy_for_plain_without_tls_works_in_kafkas_file(kafkas: Load) -> None:
    text = "listeners=SASL_PLAINTEXT://:9092\nsasl.enabled.mechanisms=PLAIN\n"
    remedy = refusal(kafkas, text).rpartition("or set ")[2].removesuffix(".")
    assert "unencrypted" in refusal(kafkas, text + "sasl_plain_without_tls=false")
    assert "true or false" in refusal(kafkas, text + "sasl_plain_without_tls=no")
    (listener,) = listeners_of(kafkas(text + remedy))
    assert (listener.security.mechanisms, listener.security.plain_without_tls) == (("PLAIN",), True)


def test_kafkas_file_can_have_raylogs_top_level_settings(kafkas: Load, toml: Load) -> None:
    assert "'leaders' must be" in refusal(kafkas, "leaders=two")
    config = kafkas('registry=TRUE\nregistry_port=8099\nrack=1\nstore = "~/bucket"')
    assert config == toml('registry = true\nregistry_port = 8099\nrack = "1"\nstore = "~/bucket"')


@pytest.mark.parametrize("name", ["s3.data.buckets", "log4j2.format", "k8s-operator.v1.id"])
def test_another_brokers_setting_with_digits_is_named(kafkas: Load, name: str) -> None:
    assert f"Unknown broker config name: {name}." in refusal(kafkas, f"node.id=1\n{name}=example")


def test_no_setting_that_raylog_accepts_is_listed_as_unused() -> None:
    assert [name for name in UNUSED_SETTINGS if (key := find(name)) and (key.dynamic or key.at_start)] == []


def test_settings_with_a_counterpart_take_effect(kafkas: Load, toml: Load) -> None:
    config = kafkas(
        "# café\nbroker.rack=eu-1a \nsocket.request.max.bytes=5000000\nconnections.max.idle.ms=1500", "latin-1"
    )
    limits = Limits.from_mapping(config.limits).gateway
    assert (config.rack, limits.request_bytes_max, limits.connection_idle_s_max) == ("eu-1a", 5_000_000, 1.5)
    config = toml(
        'rack = "a"\n[limits.gateway]\nfetch_bytes_max = 7000\n[broker]\nbroker.rack = "b"\nfetch.max.bytes = 9'
    )
    assert (config.rack, Limits.from_mapping(config.limits).gateway.fetch_bytes_max) == ("a", 7000)


def test_tls_and_sasl_defaults_reach_the_listeners_that_kafka_gives_them_to(kafkas: Load, pem: str) -> None:
    config = kafkas(f"""
        listeners=SSL://:9092,SASL_SSL://:9094,SASL_PLAINTEXT://:9095,CONTROLLER://:9093
        controller.listener.names=CONTROLLER
        listener.name.controller.ssl.keystore.type=JKS
        listener.name.controller.ssl.keystore.password=secret
        ssl.keystore.type=PEM
        ssl.keystore.location=~/server.pem
        ssl.truststore.location=~/server.pem
        ssl.client.auth=required
        ssl.enabled.protocols=TLSv1.2,TLSv1.3
        sasl.enabled.mechanisms=SCRAM-SHA-256
        {JAAS}scram.ScramLoginModule required \\
            username="broker" password="secret";
        {STANDARD_AUTHORIZER}
    """)
    securities = [listener.security for listener in listeners_of(config)]
    assert [(each.certificate, each.requires_certificate, each.mechanisms) for each in securities] == [
        (pem, True, ()),
        (pem, False, ("SCRAM-SHA-256",)),
        ("", False, ("SCRAM-SHA-256",)),
    ]
    assert "secret" not in repr(config)


def test_all_rejected_settings_are_reported_together_without_their_values(kafkas: Load) -> None:
    rejected = [
        "authorizer.class.name=com.example.secret",
        "principal.builder.class=com.example.secret",
        "listener.name.ssl.principal.builder.class=com.example.secret",
        "create.topic.policy.class.name=com.example.secret",
        "sasl.server.callback.handler.class=com.example.secret",
        f'{JAAS}plain.PlainLoginModule required user_alice="secret";',
        "sasl.jaas.config=com.example.LdapLoginModule required secret=1;",
        "ssl.keystore.type=JKS",
        "ssl.keystore.password=secret",
        "ssl.keystore.key=secret",
        "ssl.cipher.suites=secret",
        "ssl.enabled.protocols=TLSv1.3",
        "sasl.oauthbearer.expected.issuer=${file:/secret:issuer}",
        "log.cleaner.enable=false",
        "zookeeper.conect=secret",
        "ssl.keystore.pasword=secret",
        "num.partitions=0",
        "leaders=many",
    ]
    message = refusal(kafkas, "\n".join(["listeners=SSL://:9092,SASL_PLAINTEXT://:9094", *rejected]))
    heading, *sentences = message.splitlines()
    assert heading.endswith(f"{len(rejected)} settings cannot be used.")
    assert [line for line in rejected if not any(line.split("=")[0] in each for each in sentences)] == []
    assert "secret" not in message
    assert "Did you mean zookeeper.connect?" in message


@pytest.mark.parametrize(
    ("text", "why"),
    [
        (STANDARD_AUTHORIZER, "built-in ACLs would not be enforced"),
        (f"{STANDARD_AUTHORIZER}super.users=User:alice\nlisteners=PLAINTEXT://:9092", "would not be enforced"),
        ("ssl.client.auth=required", "no effect without listeners"),
        ("host.name=localhost", "replace it with listeners"),
        (f"{KRAFT}listeners=CONTROLLER://:9093", "no listener for clients"),
        ("listners=PLAINTEXT://:9092", "Did you mean listeners?"),
        ("ssl.key.password=top\nsecret", "The entry after ssl.key.password is not a setting"),
        ("\nssl.key.password=\\usecret", "line 2 has an invalid \\u escape"),
    ],
)
def test_a_kafka_file_is_rejected_with_the_reason(kafkas: Load, text: str, why: str) -> None:
    message = refusal(kafkas, text)
    assert why in message and "secret" not in message


@pytest.mark.parametrize(
    "text", ["listeners=SASL_PLAINTEXT://:9092", "allow.everyone.if.no.acl.found=true", "super.users=User:ANONYMOUS"]
)
def test_the_standard_authorizer_is_accepted_where_raylog_decides_alike(kafkas: Load, text: str) -> None:
    assert kafkas(STANDARD_AUTHORIZER + text).broker == dict([text.split("=")])


def test_a_list_of_super_users_grants_each_of_them(toml: Load) -> None:
    config = toml('[broker]\n"super.users" = ["User:alice", "User:CN=bob,O=Example"]')
    authorizer = broker_config.effective(config.broker).authorizer([])
    allowed = [authorizer.allows(user, "::1", 3, 2, "orders") for user in ("alice", "CN=bob,O=Example", "eve")]
    assert allowed == [True, True, False]


@pytest.mark.parametrize("users", ["alice", "user:alice", "User:", "User:a,User:b", "User:a, User:b", "User:a;b"])
def test_super_users_that_grant_nothing_only_cause_a_warning(toml: Load, users: str, capsys) -> None:
    assert toml(f'[broker]\n"super.users" = "{users}"').broker["super.users"] == users
    assert "as in User:alice;User:bob" in capsys.readouterr().err
    running = ClusterConfig(broker=broker_config.validate({"super.users": users}, at_start=True))
    assert cluster_config(None, None, joins=True, running=running).broker == {"super.users": users}


def test_an_administrator_whose_name_would_be_split_is_rejected() -> None:
    with pytest.raises(InvalidError, match="separates super users"):
        with_admin(ClusterConfig(sasl=True), {"RAYLOG_ADMIN": "a;b:secret"})


def test_every_path_may_begin_with_a_tilde(toml: Load, home: Path, pem: str) -> None:
    for name in "abc":
        (home / name).mkdir()
    config = toml(
        """
        store = "~/data?direct=false"
        follow = "file://~/primary"
        run_dir = "~/run"
        catalog = { warehouse = "~/tables", uri = "sqlite:///~/tables.db", token = "~/not-a-path" }
        wal = { plain = "~/a?capacity=1GiB", url = "file://~/b", three = "zones:~/a, file://~/b,~/c?interval_ms=5" }
        """,
        tls_certificate="~/server.pem",
        tls_key="~/server.pem",
        tls_client_ca="~/server.pem",
    )
    url = home.as_uri()
    assert (config.store, config.follow) == (f"{url}/data?direct=false", f"{url}/primary")
    assert (config.run_dir, {config.tls_certificate, config.tls_key, config.tls_client_ca}) == (f"{home}/run", {pem})
    assert list(config.catalog.values()) == [f"{home}/tables", f"sqlite:///{home}/tables.db", "~/not-a-path"]
    assert [config.wal[name] for name in ("plain", "url", "three", "file")] == [
        f"{url}/a?capacity=1GiB",
        f"{url}/b",
        f"zones:{url}/a, {url}/b,{url}/c?interval_ms=5",
        f"{url}/data-wal",
    ]
    assert local_folder("~/data") == home / "data"
    assert not list(Path().iterdir())


def test_a_cluster_in_a_folder_named_tilde_is_not_left_behind(toml: Load, capsys) -> None:
    Path("~/data").mkdir(parents=True)
    assert local_folder(toml('store = "~/data"').store) == Path("~/data").resolve()
    assert "write ./~/data to confirm" in capsys.readouterr().err
    assert local_folder(toml('store = "./~/data"').store) == Path("~/data").resolve()


@pytest.mark.parametrize(
    ("text", "why"),
    [
        ('store = " "', "'store' is empty"),
        ('store = "$DATA/x"', "does not expand variables"),
        ("[catalog]\nsasl = true", "'sasl' does not belong under [catalog]"),
        ('store = "~no-such-user/x"', "no home directory ~no-such-user"),
        ('listen = "PLAINTEXT://127.0.0.1:9092"', "'listen' must be one HOST:PORT"),
        ('metrics = "http://me:secret@127.0.0.1:9404"', "'metrics' must be one HOST:PORT"),
        ('schema_registry = ["https://me:secret@registry"]', "must be text in quotes, not a list"),
        ("[broker]\nregistry = true", "'registry' does not belong under [broker]: move it above the first table"),
        ('[wal]\nstore = "d"', "'store' does not belong under [wal]"),
        ("[limits.gateway]\nleaders = 2", "'leaders' does not belong under [limits]"),
        ('"num.partitions" = 3', "num.partitions is a broker setting: move it below a line [broker]"),
        ('sasl.enabled.mechanisms = "PLAIN"', "sasl.enabled.mechanisms is a broker setting"),
        ('listeners = "PLAINTEXT://:9092"', "listeners is a broker setting"),
        ('[broker]\nsasl.oauthbearer.expected.issuer = ["a", "b"]', "takes one value, not a list"),
        ("[broker]\nprocess.roles=broker", "end its name with .properties"),
        ("leaders =\N{NO-BREAK SPACE}2", "contains no-break spaces"),
        ('leeders = 1\nspares = "2"\n[broker]\nnum.partitions = 0', "3 settings cannot be used"),
    ],
)
def test_a_toml_file_is_rejected_with_the_remedy(toml: Load, text: str, why: str) -> None:
    message = refusal(toml, text)
    assert why in message and "secret" not in message


@pytest.mark.parametrize("folder", ["", "$DATA/x"])
def test_an_existing_cluster_in_a_mistaken_folder_is_still_found(toml: Load, folder: str) -> None:
    Path(folder, "metadata").mkdir(parents=True)
    assert local_folder(toml(f'store = "{folder}"').store) == Path(folder).resolve()


def test_a_registry_that_is_switched_off_keeps_its_port(toml: Load) -> None:
    assert not toml("registry = false\nregistry_port = 8082").registry


@pytest.mark.parametrize(
    ("text", "warning"),
    [
        ("registry_port = 8082", "registry_port has no effect without the registry"),
        ('registry_listener = "A"', "registry_listener has no effect without the registry"),
    ],
)
def test_a_harmless_mistake_starts_with_a_warning(toml: Load, capsys, text, warning) -> None:
    assert not toml(text).registry
    assert warning in capsys.readouterr().err


def test_conflicting_limits_start_with_a_warning(toml: Load, capsys: pytest.CaptureFixture[str]) -> None:
    toml("[limits.controller]\nleader_poll_s_max = 5\nleader_silence_s_max = 4\n")
    assert "healthy leaders may be replaced: raise it to at least 10," in capsys.readouterr().err
