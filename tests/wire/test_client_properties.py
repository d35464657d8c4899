"""Every command accepts the same client properties, whether it connects through librdkafka, directly or over HTTP."""

import asyncio
import hashlib
import io
import re
import ssl
from contextlib import closing, contextmanager
from datetime import UTC, datetime, timedelta

import pytest
import trustme
import typer.main
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.serialization import (
    BestAvailableEncryption,
    Encoding,
    PrivateFormat,
    load_pem_private_key,
    pkcs12,
)

from raylog.cli.main import app, run
from raylog.model.security import ListenerSecurity, TokenRules
from tests.harness.built_in_registry import RunningRegistry
from tests.harness.cluster import running
from tests.harness.command import run_command
from tests.harness.console import Browser
from tests.harness.identity_provider import AUDIENCE, ISSUER, SECRET, IdentityProvider

from .test_cli import metrics_page  # noqa: F401

USER, PASSWORD = "a=b,c", "10 m² of é"
"""SCRAM escapes the name, and Unicode normalisation would change the password."""

COMMANDS = {
    "topics create": ("orders --partitions 1", 0, "orders"),
    "topics list": ("", 0, "orders"),
    "produce": ("orders", 0, ""),
    "consume": ("orders --from-beginning --exit", 0, r"\Aone\n\Z"),
    "topics describe": ("orders", 0, "orders"),
    "topics configs": ("orders --all", 0, "retention.ms"),
    "topics retry-rejected": ("orders", 1, "not written to a table"),
    "topics restore": ("missing", 1, "retains no deleted topic"),
    "groups reset-offsets": ("readers --topic orders --to earliest", 0, "orders"),
    "groups list": ("", 0, "readers"),
    "groups describe": ("readers", 0, "orders"),
    "groups configs": ("readers --all", 0, "share.delivery.count.limit"),
    "groups redrive": ("readers", 1, "no dead-letter topic"),
    "status": ("", 0, "readers"),
    "doctor": ("--metrics= --seconds 0.1", 0, r"(?s)\A(?!.*Not checked).*(needs attention|warning)"),
    "console": ("--listen 127.0.0.1:0 --metrics {metrics}", 0, "readers"),
    "cost show": ("--metrics {metrics} --seconds 0.1", 0, "orders"),
    "lab record": ("missing/trace.csv", 1, "cannot be written"),  # which it finds after the first poll
    "balance": ("", 0, "node-0"),
    "move": ("orders:0 --to 999", 1, "There is no leader 999"),
    "export": ("--to export --dry-run", 0, "orders"),
    "transactions list": ("--json", 0, r"\[\]"),
    "transactions abort": ("missing", 1, "no transactional id"),
    "quotas set": ("--client-id etl --produce 1MiB", 0, "etl"),
    "quotas list": ("", 0, "etl"),
    "users set": ("bob", 0, "bob"),
    "users list": ("", 0, "bob"),
    "acls allow": ("bob --consume orders", 0, "bob"),
    "acls list": ("", 0, "bob"),
    "acls remove": ("bob", 0, "bob"),
    "users delete": ("bob --yes", 0, "bob"),
    "schemas register": ("orders-value order.avsc", 0, "orders-value"),
    "schemas check": ("orders-value order.avsc", 0, "compatible"),
    "schemas list": ("", 0, "orders-value"),
    "schemas show": ("orders-value", 0, '"int"'),
    "link create": ("old --from {bootstrap} -X no.such=1", 1, "A link has no client setting"),
    "link alter": ("old --rate 1MiB", 1, "no link"),
    "link status": ("", 0, "no link"),
    "link promote": ("old --yes", 1, "no link"),
    "link return": ("old", 1, "no link"),
    "link delete": ("old --yes", 1, "no link"),
    "standby status": ("", 1, "is not a standby"),
    "groups delete": ("readers --yes", 0, "readers"),
    "topics partitions": ("orders --count 2", 0, "orders"),
    "topics empty": ("orders --yes", 0, "orders"),
    "topics delete": ("orders --yes", 0, "orders"),
}
"""Each command's arguments, exit status and output, in the order of running. The errors come from the cluster."""

TLS = {"security.protocol": "ssl", "ssl.ca.location": "ca.pem"}
CERTIFICATE = {"ssl.certificate.location": "client.pem", "ssl.key.location": "client.key"}
LOGIN = {"security.protocol": "SASL_SSL", "sasl.username": USER, "sasl.password": PASSWORD}
PROPERTY_SETS = {
    "CA folder, SCRAM, alias": LOGIN
    | {"ssl.ca.location": "hashed", "sasl.mechanisms": "GSSAPI", "sasl.mechanism": "SCRAM-SHA-512"},
    "probe, no verification, letter case": LOGIN
    | {
        "security.protocol": "Sasl_Ssl",
        "ssl.ca.location": "probe",
        "enable.ssl.certificate.verification": "F",
        "sasl.mechanisms": "plain",
    },
    "OIDC over HTTPS": TLS
    | {
        "security.protocol": "sasl_ssl",
        "sasl.mechanism": "OAUTHBEARER",
        "sasl.oauthbearer.method": "OIDC",
        "sasl.oauthbearer.client.credentials.client.id": "service",
        "sasl.oauthbearer.client.credentials.client.secret": SECRET,
        "sasl.oauthbearer.token.endpoint.url": "@token-url",
        "https.ca.pem": "@ca.pem",
    },
    "PEM text over files, encrypted key": {
        "security.protocol": "SSL",
        "ssl.ca.pem": "@commented.pem",
        "ssl.certificate.location": "stranger.pem",
        "ssl.certificate.pem": "@client.pem",
        "ssl.key.pem": "@encrypted.key",
        "ssl.key.password": PASSWORD,
    },
    "PKCS #12, revocation list, ciphers": TLS
    | {
        "ssl.keystore.location": "client.p12",
        "ssl.keystore.password": PASSWORD,
        "ssl.crl.location": "client-revoked.crl",
        "ssl.cipher.suites": "ECDHE+AESGCM",
    },
}
"""A value that starts with @ stands for the contents of that file."""


def test_every_command_that_connects_is_listed():
    def connecting(command, path):
        for name, child in getattr(command, "commands", {}).items():
            yield from connecting(child, (*path, name))
        options = {name for parameter in command.params for name in parameter.opts}
        if options & {"--bootstrap-server", "--property"}:
            assert options >= {"--property", "--command-config"}, path
            yield " ".join(path)

    assert set(connecting(typer.main.get_command(app), ())) == COMMANDS.keys()


def revocation_list(authority, revoked):
    now, day = datetime.now(UTC), timedelta(days=1)
    certificate = x509.load_pem_x509_certificate(revoked.cert_chain_pems[0].bytes())
    entry = x509.RevokedCertificateBuilder(certificate.serial_number, now - day).build()
    builder = x509.CertificateRevocationListBuilder(certificate.issuer, now - day, now + day, [], [entry])
    key = load_pem_private_key(authority.private_key_pem.bytes(), None)
    return builder.sign(key, hashes.SHA256()).public_bytes(Encoding.PEM)


def hashed_name(pem):
    """Return the file name that ``openssl rehash`` gives a certificate whose subject is short and in lower case."""
    subject = x509.load_pem_x509_certificate(pem).subject.public_bytes()[2:]
    return f"{hashlib.sha1(subject).digest()[3::-1].hex()}.0"


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    folder, authority = tmp_path_factory.mktemp("files"), trustme.CA(organization_name="a", organization_unit_name="b")
    server, client = authority.issue_cert("127.0.0.1"), authority.issue_cert("client")
    trusted, certificate = authority.cert_pem.bytes(), client.cert_chain_pems[0].bytes()
    key, encryption = (
        load_pem_private_key(client.private_key_pem.bytes(), None),
        BestAvailableEncryption(PASSWORD.encode()),
    )
    files = {
        "ca.pem": trusted,
        f"hashed/{hashed_name(trusted)}": trusted,
        "commented.pem": "# Főtanúsítvány\n".encode() + trusted,
        "server.pem": server.private_key_and_cert_chain_pem.bytes(),
        "stranger.pem": trustme.CA().issue_cert("client").private_key_and_cert_chain_pem.bytes(),
        "client.pem": certificate,
        "client.key": client.private_key_pem.bytes(),
        "encrypted.key": key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, encryption),
        "client.p12": pkcs12.serialize_key_and_certificates(
            None, key, x509.load_pem_x509_certificate(certificate), None, encryption
        ),
        "client-revoked.crl": revocation_list(authority, client),
        "server-revoked.crl": revocation_list(authority, server),
        "order.avsc": b'"int"',
    }
    (folder / "hashed").mkdir()
    for name, contents in files.items():
        (folder / name).write_bytes(contents)
    return folder


@pytest.fixture(scope="module")
def secured(folder, tmp_path_factory):
    """Return a function that runs a cluster with TLS, and with either SASL or client certificates."""

    @contextmanager
    def start(*, sasl):
        tokens = TokenRules(keys_url=keys.keys_url, issuer=ISSUER, audiences=(AUDIENCE,))
        clients = {"sasl": True, "tokens": tokens} if sasl else {"client_ca": str(folder / "ca.pem")}
        with running(
            tmp_path_factory.mktemp("cluster"),
            security=ListenerSecurity(certificate=str(folder / "server.pem"), **clients),
            broker_configs={
                "super.users": f"User:{USER};User:service",
                "ssl.principal.mapping.rules": "RULE:.+/service/",
            },
            has_schema_registry=True,
        ) as cluster:
            cluster.add_user(USER, PASSWORD)
            yield cluster

    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(folder / "server.pem")
    with IdentityProvider() as keys, IdentityProvider(tls=tls) as provider:
        keys.key = provider.key  # the cluster reads the keys without TLS
        (folder / "token-url").write_text(provider.token_url)
        yield start


@pytest.fixture
def options(folder, monkeypatch):
    """Return a function that turns properties into options. Commands run in the folder of the certificates."""
    monkeypatch.chdir(folder)
    return lambda properties: [
        f"--property={name}={(folder / value[1:]).read_text('utf-8') if value.startswith('@') else value}"
        for name, value in properties.items()
    ]


@pytest.fixture
def console_visit(capfd, monkeypatch):
    """Make ``raylog console`` return after one visit to its groups, instead of exiting the process after Ctrl-C."""

    async def visit():
        browser = Browser(re.search(r"http://\S+", capfd.readouterr().err)[0])
        await asyncio.to_thread(browser.session)
        print(await asyncio.to_thread(browser.ask, "GET", "/groups"))

    monkeypatch.setattr("raylog.cli.console._interrupted", visit)
    monkeypatch.setattr("raylog.console.serving.run_and_exit", asyncio.run)


@pytest.mark.long
@pytest.mark.usefixtures("console_visit")
@pytest.mark.parametrize("properties", PROPERTY_SETS.values(), ids=PROPERTY_SETS)
def test_every_command_accepts(properties, secured, options, metrics_page, capfd, monkeypatch):  # noqa: F811
    uses_sasl, failures = "sasl" in properties["security.protocol"].lower(), []
    with secured(sasl=uses_sasl) as cluster, closing(RunningRegistry(cluster)) as registry:
        monkeypatch.setenv("RAYLOG_BOOTSTRAP_SERVER", cluster.bootstrap)
        monkeypatch.setenv("RAYLOG_REGISTRY", registry.url)
        for command, (arguments, status, pattern) in COMMANDS.items():
            line = f"{command} {arguments}".format(bootstrap=cluster.bootstrap, metrics=metrics_page)
            monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(b"one\n")))
            capfd.readouterr()
            code = run([*line.split(), *options(properties)])
            output = "".join(capfd.readouterr())
            if code != status or not re.search(pattern, output):
                failures.append(f"{line} exited with {code}: {output}")
    assert not failures, "\n".join(failures)


@pytest.fixture(scope="module")
def sasl_cluster(secured):
    with secured(sasl=True) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def tls_cluster(secured):
    with secured(sasl=False) as cluster:
        yield cluster


either_connection = pytest.mark.parametrize(
    "command", [("topics", "list"), ("quotas", "list")], ids=["librdkafka", "direct"]
)


@pytest.mark.long
@either_connection
@pytest.mark.parametrize(
    ("changed", "pattern"),
    [
        ({"ssl.ca.location": "probe"}, "not trusted"),
        ({"ssl.crl.location": "server-revoked.crl"}, "certificate revoked"),
        ({"ssl.key.location": "encrypted.key"}, "ssl.key.location|paths and passwords"),
        ({"ssl.cipher.suites": "nonsense"}, "ssl.cipher.suites"),
        ({"security.protocol": "tls"}, "Invalid client property.*security.protocol"),
        (LOGIN | {"sasl.mechanism": "PLAIN"}, "does not offer SASL"),
    ],
)
def test_both_kinds_of_connection_refuse(command, changed, pattern, tls_cluster, options, capfd):
    given = ["-b", tls_cluster.bootstrap, "--timeout=2", *options(TLS | CERTIFICATE | changed)]
    assert re.search(pattern, run_command(capfd, *command, *given, fails=True))


@pytest.mark.long
@either_connection
def test_missing_credentials_are_explained(command, sasl_cluster, options, capfd, monkeypatch):
    monkeypatch.setenv("RAYLOG_PROPERTIES", "sasl.password=hunter2")
    assert run_command(capfd, *command, "-b", sasl_cluster.bootstrap, "--timeout=2", *options(TLS), fails=True) == (
        f"raylog: The listener at {sasl_cluster.bootstrap} requires SASL authentication: set "
        "security.protocol=sasl_ssl, sasl.mechanism (one of SCRAM-SHA-256, SCRAM-SHA-512, PLAIN, OAUTHBEARER) and your "
        "credentials. RAYLOG_PROPERTIES was not used, because --property (-X) replaces it.\n"
    )


@pytest.mark.long
@either_connection
def test_the_servers_may_be_a_property(command, tls_cluster, sasl_cluster, options, capfd, monkeypatch):
    right, wrong = tls_cluster.bootstrap, sasl_cluster.bootstrap
    monkeypatch.setenv("RAYLOG_BOOTSTRAP_SERVER", wrong)
    run_command(capfd, *command, *options(TLS | CERTIFICATE | {"metadata.broker.list": right}))
    others = " ".join(f"{name}={value}" for name, value in (TLS | CERTIFICATE).items())
    for in_variable, given in ((right, ()), (wrong, ("-b", right))):
        monkeypatch.setenv("RAYLOG_PROPERTIES", f"bootstrap.servers={in_variable} {others}")
        assert run([*command, *given]) == 0
        assert (f"differ: using {right}." in capfd.readouterr().err) == bool(given)


@pytest.mark.long
def test_probing_finds_the_systems_authorities(tls_cluster, options, capfd, monkeypatch):
    monkeypatch.setattr("raylog.protocol.client.tls._SYSTEM_AUTHORITIES", ("missing.pem", "ca.pem"))
    given = options(TLS | CERTIFICATE | {"ssl.ca.location": "probe"})
    run_command(capfd, "quotas", "list", "-b", tls_cluster.bootstrap, *given)


@pytest.mark.long
def test_consume_uses_librdkafka_for_properties_that_only_it_applies(tls_cluster, options, capfd, monkeypatch):
    given = ["-b", tls_cluster.bootstrap, *options(TLS | CERTIFICATE | {"ssl.curves.list": "P-256"})]
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(b"one\n")))
    run_command(capfd, "topics", "create", "curves", *given)
    run_command(capfd, "produce", "curves", *given)
    assert run(["consume", "curves", "--from-beginning", "--exit", *given]) == 0
    printed = capfd.readouterr()
    assert printed.out == "one\n"
    assert "without librdkafka ignore ssl.curves.list" in printed.err
    assert "The check does not support these client properties" in printed.err
