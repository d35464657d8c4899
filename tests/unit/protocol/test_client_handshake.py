"""The client's handshake, with scripted responses."""

import math
from datetime import timedelta
from types import SimpleNamespace

import pytest
from kio.schema.errors import ErrorCode

from raylog.model.errors import InvalidError
from raylog.protocol.client.handshake import Credentials, Handshake, sasl_exchange
from raylog.protocol.client.properties import NeedsLibrdkafkaError

SASL_HANDSHAKE, API_VERSIONS, SASL_AUTHENTICATE = 17, 18, 36
PLAIN = Credentials(mechanism="PLAIN", user="user", secret="pencil")


def complete(handshake, credentials, *, now_s=0, lifetime_s=0, challenge=b""):
    """Run a handshake with a broker that reports no error, and return the requests' API keys and versions."""
    response = SimpleNamespace(
        error_code=ErrorCode.none,
        api_keys=[SimpleNamespace(api_key=SASL_AUTHENTICATE, min_version=1, max_version=1)],
        auth_bytes=challenge,
        session_lifetime=timedelta(seconds=lifetime_s),
    )
    sent, step = [], handshake.start(credentials)
    while step is not None:
        sent.append((step.request.__api_key__, step.version))
        step = handshake.receive(response, now_s)
    return sent


def test_versions_are_negotiated_once_and_sessions_are_renewed_early():
    handshake, sasl = Handshake("the broker"), [(SASL_HANDSHAKE, 1), (SASL_AUTHENTICATE, 1)]
    assert complete(handshake, PLAIN, now_s=1000, lifetime_s=100) == [(API_VERSIONS, 0), *sasl]
    assert 1050 < handshake.renew_at_s < handshake.hold_at_s < 1100
    assert complete(handshake, PLAIN, now_s=1090) == sasl
    assert handshake.renew_at_s == math.inf


@pytest.mark.parametrize("wanted", [(SASL_AUTHENTICATE, 0, 0), (SASL_AUTHENTICATE, 2, 3), (0, 0, 9)])
def test_an_api_without_a_common_version_is_reported(wanted):
    handshake = Handshake("the broker")
    assert complete(handshake, None) == [(API_VERSIONS, 0)]
    with pytest.raises(InvalidError, match="which the broker does not support"):
        handshake.version_of(*wanted)


def test_a_password_is_not_sent_under_another_mechanism():
    with pytest.raises(NeedsLibrdkafkaError, match="GSSAPI"):
        complete(Handshake("the broker"), Credentials(mechanism="GSSAPI", user="user", secret="pencil"))


def test_a_challenge_to_a_token_is_a_rejection():
    with pytest.raises(InvalidError, match="rejected the OAuth token"):
        complete(Handshake("the broker"), Credentials(mechanism="OAUTHBEARER", secret="a.b.c"), challenge=b"{}")


NONCE = "rOprNGfwEbeRWgbNEkqO"
BOTH_NONCES = NONCE + "%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0"
CHALLENGE = f"r={BOTH_NONCES},s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096"


@pytest.fixture
def scram(monkeypatch):
    monkeypatch.setattr("secrets.token_hex", lambda _: NONCE)
    exchange = sasl_exchange(Credentials(mechanism="SCRAM-SHA-256", user="user", secret="pencil"))
    assert next(exchange) == f"n,,n=user,r={NONCE}"
    return exchange


def test_scram_matches_the_example_in_rfc_7677(scram):
    assert scram.send(CHALLENGE) == f"c=biws,r={BOTH_NONCES},p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ="
    with pytest.raises(StopIteration):
        scram.send("v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=")


@pytest.mark.parametrize("verifier", ["", "v=", "e=é", "v=7rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4="])
def test_the_broker_must_know_the_password(scram, verifier):
    scram.send(CHALLENGE)
    with pytest.raises(InvalidError, match="has not proved"):
        scram.send(verifier)


@pytest.mark.parametrize(
    "change", [(NONCE, "other"), ("4096", "4095"), ("4096", "99999999"), ("==", "="), ("r=", "m=")]
)
def test_an_unsafe_challenge_gets_no_proof(scram, change):
    with pytest.raises(InvalidError, match="malformed or unsafe"):
        scram.send(CHALLENGE.replace(*change))
