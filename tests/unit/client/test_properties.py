"""Client properties from files and the environment, whose errors never show a secret."""

import pytest
import trustme
from cryptography import x509
from cryptography.hazmat.primitives.serialization import BestAvailableEncryption, load_pem_private_key, pkcs12

from raylog.client.cluster import Cluster
from raylog.client.properties import environment_properties
from raylog.client.properties_file import read_properties_file
from raylog.model.errors import InvalidError
from raylog.protocol.client.properties import ClientProperties
from raylog.protocol.client.tls import tls_context

PLAIN = "sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required"


@pytest.fixture
def read(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)

    def read_text(text, encoding="utf-8"):
        (tmp_path / "client.properties").write_text(text, encoding=encoding)
        return read_properties_file(tmp_path / "client.properties")

    return read_text


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        (
            "a=b  c='top secret'\nd=\"it's\" 'e=f g' h=''",
            {"a": "b", "c": "top secret", "d": "it's", "e": "f g", "h": ""},
        ),
        (r"""a=it's b=x\y c='z d=p"q"=r""", {"a": "it's", "b": r"x\y", "c": "'z", "d": 'p"q"=r'}),
    ],
)
def test_quotes_group_a_value_in_the_environment(monkeypatch, text, expected):
    monkeypatch.setenv("RAYLOG_PROPERTIES", text)
    assert environment_properties() == expected


@pytest.mark.parametrize(
    "text",
    ["sasl.password=top hunter2", "sasl.password=top hunter2=x", "security.protocol=hunter2", "debug=all,hunter2"],
)
def test_errors_show_no_part_of_the_environment(monkeypatch, text):
    monkeypatch.setenv("RAYLOG_PROPERTIES", text)
    with pytest.raises(InvalidError, match=r"RAYLOG_PROPERTIES|security\.protocol|debug") as raised:
        Cluster(bootstrap="", timeout_s=1, properties=environment_properties()).producer({})
    assert "hunter2" not in str(raised.value)


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "latin-1"])
def test_a_java_file_is_translated(read, encoding):
    file = read(
        "# café\nbootstrap.servers = SASL_SSL://one:9093, two\nsecurity.protocol: SASL_SSL \n"
        "sasl.mechanism=SCRAM-SHA-512\n"
        "sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required \\\n"
        '  username=al-ice /* or bob */ \\\n  password="é \\\\"//;=\\\\\\\\\\\\101";\n'
        "ssl.endpoint.identification.algorithm=\nssl.enabled.protocols=TLSv1.2,TLSv1.3\nclient.id=tool\n"
        "acks=1\ngroup.id=billing\nkey.serializer=a.B\nisolation.level=read_uncommitted\nssl.key.password=\n",
        encoding,
    )
    assert file.bootstrap == "one:9093,two:9092"
    assert file.properties == {
        "security.protocol": "SASL_SSL",
        "sasl.mechanism": "SCRAM-SHA-512",
        "sasl.username": "al-ice",
        "sasl.password": 'é "//;=\\A',
        "ssl.endpoint.identification.algorithm": "none",
        "client.id": "tool",
    }
    assert file.ignored == ["ssl.enabled.protocols", "acks", "group.id", "key.serializer", "isolation.level"]


def test_a_librdkafka_file_has_no_escapes(read):
    file = read("metadata.broker.list=[::1]\nsasl.password=a\\tb\\\nsasl.username=c\n")
    assert (file.bootstrap, file.properties) == ("[::1]:9092", {"sasl.password": "a\\tb\\", "sasl.username": "c"})


def test_a_java_client_secret_is_exchanged_for_tokens(read):
    file = read(
        "sasl.oauthbearer.token.endpoint.url=https://idp.invalid/token\n"
        "sasl.jaas.config=a.OAuthBearerLoginModule required clientId='a' clientSecret='b' extension_pool='c';"
    )
    assert {name.removeprefix("sasl.oauthbearer."): value for name, value in file.properties.items()} == {
        "token.endpoint.url": "https://idp.invalid/token",
        "client.id": "a",
        "client.secret": "b",
        "extensions": "pool=c",
        "method": "oidc",
    }


@pytest.mark.parametrize("kind", ["inline", "PEM", "PKCS12"])
def test_stores_become_pem_properties(read, tmp_path, kind):
    authority = trustme.CA()
    own = authority.issue_cert("client.invalid")
    trusted, key, chain = (each.bytes() for each in (authority.cert_pem, own.private_key_pem, own.cert_chain_pems[0]))
    text = "ssl.truststore.location=trust\nssl.keystore.location=own\n"
    stores = trusted, key + chain
    if kind == "inline":
        inline = {"truststore.certificates": trusted, "keystore.key": key, "keystore.certificate.chain": chain}
        text = "\n".join(f"ssl.{name}=" + " \\\n".join(pem.decode().splitlines()) for name, pem in inline.items())
    elif kind == "PKCS12":
        text += "ssl.truststore.password=hunter2\nssl.keystore.password=hunter2\n"
        locked, certificate = BestAvailableEncryption(b"hunter2"), x509.load_pem_x509_certificate
        stores = (
            pkcs12.serialize_key_and_certificates(None, None, None, [certificate(trusted)], locked),
            pkcs12.serialize_key_and_certificates(
                None, load_pem_private_key(key, None), certificate(chain), [], locked
            ),
        )
    for name, content in zip(("trust", "own"), stores, strict=True):
        (tmp_path / name).write_bytes(content)
    file = read(text)
    assert (file.properties["ssl.ca.pem"], file.properties["ssl.certificate.pem"]) == (trusted.decode(), chain.decode())
    assert file.ignored == []
    assert (
        len(tls_context(ClientProperties(file.properties)).get_ca_certs()) == 1
    )  # it also checks that the key matches


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        ("security.protocl=hunter2", "ignoring it could weaken security"),
        ("ssl.cipher.suites=hunter2", "cannot apply ssl.cipher.suites"),
        ("ssl.enabled.protocols=TLSv1.3", "cannot apply ssl.enabled.protocols"),
        ("sasl.client.callback.handler.class=hunter2", "cannot apply sasl.client"),
        ("consumer.security.protocol=SSL", "without a prefix"),
        ("bootstrap.servers=one:9092 # hunter2", "without quotes or a comment"),
        ("SECURITY_PROTOCOL=SSL", "entry 1 is not a setting"),
        ("security.protocol=hunter2", "value of security.protocol is not valid"),
        ("ssl.endpoint.identification.algorithm=hunter2", "is not valid"),
        (f'{PLAIN} username="a" password="hunter2"', "is malformed"),
        (f'{PLAIN} username="a"\n"hunter2";', "entry 2 is not a setting"),
        (f'{PLAIN} password="hunter2";', "lacks the option"),
        ('sasl.jaas.config=a.Krb5LoginModule required keyTab="hunter2";', "only Java supports"),
        ("config.providers=file\nssl.key.password=${file:hunter2}", "config provider"),
        ("ssl.truststore.location=hunter2", "cannot be read"),
        ("ssl.truststore.location=old.jks", "keytool -importkeystore"),
        ("ssl.keystore.location=client.properties\nssl.keystore.password=hunter2", "password is wrong"),
        ("ssl.truststore.certificates=hunter2", "contains no certificate"),
    ],
)
def test_a_file_is_refused_without_showing_a_value(read, tmp_path, text, problem):
    (tmp_path / "old.jks").write_bytes(b"\xfe\xed\xfe\xed\0\0\0\2")
    with pytest.raises(InvalidError, match=problem) as raised:
        read(text)
    assert "hunter2" not in str(raised.value).replace(str(tmp_path), "")
