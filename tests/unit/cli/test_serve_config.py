"""What ``serve`` makes of its options and its file."""

from pathlib import Path

import pytest

from raylog.cli.cluster_options import cluster_config, with_admin, with_default_wals
from raylog.model.config import ClusterConfig, HostPort
from raylog.model.errors import InvalidError
from raylog.model.security import TokenRules
from raylog.model.settings.config_file import read_config_file


def test_a_local_bucket_gets_a_file_wal_beside_it(tmp_path: Path) -> None:
    config = with_default_wals(ClusterConfig(store=str(tmp_path / "bucket")))
    assert config.store == (tmp_path / "bucket").as_uri()
    assert config.wal == {"object": "object:", "file": (tmp_path / "bucket-wal").as_uri()}
    assert config.default_wal == "file"


def test_s3_defaults_to_the_object_wal() -> None:
    config = with_default_wals(ClusterConfig(store="s3://bucket/prefix?region=eu-west-1"))
    assert config.store == "s3://bucket/prefix?region=eu-west-1"
    assert config.wal == {"object": "object:"}
    assert config.default_wal == "object"


def test_an_undeclared_default_is_refused() -> None:
    with pytest.raises(InvalidError, match="add --wal fast=URL"):
        with_default_wals(ClusterConfig(store="s3://bucket", default_wal="fast"))


def test_a_wal_folder_that_is_not_there_is_refused(tmp_path: Path) -> None:
    with pytest.raises(InvalidError, match="mount its volume"):
        with_default_wals(ClusterConfig(store="s3://bucket", wal={"fast": (tmp_path / "missing").as_uri()}))


def test_a_file_is_merged_over_the_defaults(tmp_path: Path) -> None:
    path = tmp_path / "raylog.toml"
    path.write_text(
        'leaders = 3\n[wal]\nfast = "file:///mnt"\n[broker]\n"auto.create.topics.enable" = false\n', encoding="utf-8"
    )
    config = ClusterConfig(wal={"object": "object:"}).with_values(read_config_file(path).values, str(path))
    assert config.leaders == 3
    assert config.wal == {"object": "object:", "fast": "file:///mnt"}
    assert config.broker == {"auto.create.topics.enable": "false"}


def test_a_file_saved_by_a_windows_editor_is_read(tmp_path: Path) -> None:
    path = tmp_path / "raylog.toml"
    path.write_bytes("# café\r\nleaders = 3\r\n".encode("utf-8-sig"))
    assert ClusterConfig().with_values(read_config_file(path).values, str(path)).leaders == 3


@pytest.mark.parametrize("text", ["leeders = 3", 'leaders = "many"', "wal = 7", "= nonsense"])
def test_a_wrong_file_is_refused_with_its_name(tmp_path: Path, text: str) -> None:
    path = tmp_path / "raylog.toml"
    path.write_text(text, encoding="utf-8")
    with pytest.raises(InvalidError, match=r"raylog\.toml"):
        ClusterConfig().with_values(read_config_file(path).values, str(path))


@pytest.mark.parametrize(
    ("text", "why"),
    [
        ('leaders = "2"', "'leaders' must be a whole number without quotes, not '2'"),
        ("leaders = true", "'leaders' must be a whole number"),
        ("gateways = -1", "'gateways' must be at least 0"),
        ('sasl = "false"', "'sasl' must be true or false, without quotes"),
        ('listen = ["a:1", "b:1"]', "'listen' must be text in quotes"),
        ('log_level = "verbose"', "'log_level' must be ERROR, WARNING, INFO or DEBUG, not 'verbose'"),
    ],
)
def test_a_wrong_value_is_refused_with_what_is_expected(tmp_path: Path, text: str, why: str) -> None:
    path = tmp_path / "raylog.toml"
    path.write_text(text, encoding="utf-8")
    with pytest.raises(InvalidError, match=why):
        cluster_config(path, None, joins=False, store=str(tmp_path / "bucket"))


def test_the_log_level_option_is_validated_in_any_case(tmp_path: Path) -> None:
    store = str(tmp_path / "bucket")
    assert cluster_config(None, None, joins=False, store=store, log_level="debug").log_level == "debug"
    with pytest.raises(InvalidError, match="command line: 'log_level' must be"):
        cluster_config(None, None, joins=False, store=store, log_level="verbose")


def test_property_names_with_dots_need_no_quotes(tmp_path: Path) -> None:
    path = tmp_path / "raylog.toml"
    path.write_text('[broker]\nnum.partitions = 6\n[catalog]\ns3.region = "eu-west-1"\n', encoding="utf-8")
    config = ClusterConfig().with_values(read_config_file(path).values, str(path))
    assert (config.broker, config.catalog) == ({"num.partitions": "6"}, {"s3.region": "eu-west-1"})


@pytest.mark.parametrize(
    ("text", "why"),
    [
        ('store = "ftp://bucket"', "Unknown store type 'ftp'"),
        ("[limits.gateway]\nconnection_max = 1", "There is no limit 'gateway.connection_max'"),
        ('[broker]\n"num.partition" = 1', "Unknown broker config name: num.partition"),
    ],
)
def test_what_the_roles_would_refuse_is_refused_before_they_start(tmp_path: Path, text: str, why: str) -> None:
    path = tmp_path / "raylog.toml"
    path.write_text(text, encoding="utf-8")
    with pytest.raises(InvalidError, match=why):
        cluster_config(path, None, joins=False, store=None if "store" in text else str(tmp_path / "bucket"))


@pytest.mark.parametrize(
    ("text", "host", "port"),
    [("127.0.0.1:9092", "127.0.0.1", 9092), (":9092", "0.0.0.0", 9092), ("[::1]:80", "::1", 80), ("name:0", "name", 0)],
)
def test_addresses(text: str, host: str, port: int) -> None:
    assert HostPort.parse(text) == HostPort(host=host, port=port)


@pytest.mark.parametrize("text", ["", "9092", "host:", "host:port", "host:70000"])
def test_what_is_no_address_is_refused(text: str) -> None:
    with pytest.raises(InvalidError, match="is not an address"):
        HostPort.parse(text)


def test_the_first_user_is_taken_out_of_the_environment_and_may_do_everything():
    environ = {"RAYLOG_ADMIN": "alice:se:cret", "HOME": "/"}
    config, made = with_admin(ClusterConfig(sasl=True, broker={"super.users": "User:bob"}), environ)
    assert {(each.user, each.mechanism) for each in made} == {("alice", "SCRAM-SHA-256"), ("alice", "SCRAM-SHA-512")}
    assert config.broker == {"super.users": "User:bob;User:alice"}
    assert environ == {"HOME": "/"}
    assert with_admin(config, environ) == (config, [])


@pytest.mark.parametrize(
    ("text", "sasl"), [("alice", True), ("alice:", True), (":secret", True), ("alice:secret", False)]
)
def test_a_first_user_that_cannot_be_is_refused(text, sasl):
    with pytest.raises(InvalidError, match="RAYLOG_ADMIN"):
        with_admin(ClusterConfig(sasl=sasl), {"RAYLOG_ADMIN": text})


def test_unencrypted_passwords_are_taken_by_a_setting_in_the_file_alone(tmp_path):
    path = tmp_path / "raylog.toml"
    path.write_text("sasl_plain_without_tls = true", encoding="utf-8")
    config = cluster_config(path, None, joins=False, store=str(tmp_path / "b"), sasl=True)
    assert config.security.plain_without_tls
    assert not cluster_config(None, None, joins=False, store=str(tmp_path / "b"), sasl=True).security.plain_without_tls
    with pytest.raises(InvalidError, match="add --sasl"):
        cluster_config(path, None, joins=False, store=str(tmp_path / "b"))


def test_tls_files_are_looked_at_before_anything_starts(tmp_path):
    with pytest.raises(InvalidError, match="add --tls-certificate"):
        cluster_config(None, None, joins=False, store=str(tmp_path / "b"), tls_key="server.key")
    with pytest.raises(InvalidError, match=str(tmp_path)):
        cluster_config(None, None, joins=False, store=str(tmp_path / "b"), tls_certificate=str(tmp_path / "none.pem"))


TOKENS = {"sasl.oauthbearer.jwks.endpoint.url": "https://idp.example/keys"}


@pytest.mark.parametrize(
    ("broker", "sasl", "reason"),
    [
        (TOKENS, False, "has no effect without --sasl"),
        ({"connections.max.reauth.ms": "60000"}, False, "connections.max.reauth.ms has no effect without --sasl"),
        ({"sasl.oauthbearer.expected.issuer": "me"}, True, "has no effect without .*jwks.endpoint.url"),
        (TOKENS, True, "add --tls-certificate FILE"),
        ({"sasl.oauthbearer.jwks.endpoint.url": "http://idp.example/keys"}, True, "must begin with https://"),
        ({"sasl.oauthbearer.jwks.endpoint.url": "idp.example/keys"}, True, "must begin with https://"),
        (
            {"sasl.oauthbearer.jwks.endpoint.url": "https://me:secret@idp.example/"},
            True,
            r"value https://\*\*\*@idp.example/ for .*must not contain a user name or password",
        ),
        ({"sasl.oauthbearer.clock.skew.seconds": "some"}, True, "Not a number"),
    ],
)
def test_settings_of_tokens_that_let_nobody_in_end_the_start(tmp_path, broker, sasl, reason):
    path = tmp_path / "raylog.toml"
    path.write_text("[broker]\n" + "".join(f'"{name}" = "{value}"\n' for name, value in broker.items()))
    with pytest.raises(InvalidError, match=reason):
        cluster_config(path, None, joins=False, store=str(tmp_path / "b"), sasl=sasl or None)


def test_the_settings_of_tokens_become_rules(tmp_path):
    keys, path = tmp_path / "keys.json", tmp_path / "raylog.toml"
    path.write_text(f"""
        sasl = true
        sasl_plain_without_tls = true
        [broker]
        "sasl.oauthbearer.jwks.endpoint.url" = "{keys.as_uri()}"
        "sasl.oauthbearer.expected.audience" = ["raylog", "kafka"]
        "connections.max.reauth.ms" = 60000
    """)
    for content, reason in ((None, "No such file"), ("{}", "not a JSON web key set")):
        if content is not None:
            keys.write_text(content)
        with pytest.raises(InvalidError, match=reason):
            cluster_config(path, None, joins=False, store=str(tmp_path / "b"))
    keys.write_text('{"keys": [{"kty": "OKP", "crv": "Ed25519", "x": "11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo"}]}')
    security = cluster_config(path, None, joins=False, store=str(tmp_path / "b")).security
    assert security.session_ms_max == 60_000
    assert security.tokens == TokenRules(keys_url=keys.as_uri(), audiences=("raylog", "kafka"))
