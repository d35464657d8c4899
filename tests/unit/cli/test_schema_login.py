"""``raylog schemas`` never sends a login in clear text if the client's properties ask for TLS."""

from types import SimpleNamespace

import pytest

from raylog.cli import schemas


@pytest.mark.parametrize(
    ("protocol", "scheme", "is_sent"),
    [
        ("sasl_ssl", "http", False),
        ("SSL", "HTTP", False),
        ("sasl_ssl", "https", True),
        ("sasl_plaintext", "http", True),
    ],
)
@pytest.mark.parametrize("login", ["sasl.username=admin sasl.password=secret", "sasl.mechanism=OAUTHBEARER"])
def test_a_login_for_tls_is_sent_only_over_https(cli, monkeypatch, login, protocol, scheme, is_sent):
    sent = []

    def connect(_url, *, authorization, **_):
        sent.append(bool(authorization))
        return SimpleNamespace(request=lambda _: [])

    monkeypatch.setattr(schemas, "HttpRegistry", connect)
    monkeypatch.setattr(schemas, "new_token", lambda _: "token")
    monkeypatch.setenv("RAYLOG_PROPERTIES", f"security.protocol={protocol} {login}")
    outcome = cli("schemas", "list", "--registry", f"{scheme}://127.0.0.1:0")
    assert (outcome.code, sent) == (0, [is_sent])
    assert ("Connecting without a login" in outcome.err) != is_sent
