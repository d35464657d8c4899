"""Logins: what is answered before one, which tokens there may be, and whom a certificate names."""

import ssl
from contextlib import suppress
from pathlib import Path

import pytest
import trustme
from kio.schema.api_versions.v3.request import ApiVersionsRequest
from kio.schema.errors import ErrorCode
from kio.schema.metadata.v2.request import MetadataRequest
from kio.schema.sasl_authenticate.v2.request import SaslAuthenticateRequest
from kio.schema.sasl_handshake.v0.request import SaslHandshakeRequest as SaslHandshakeRequestV0
from kio.schema.sasl_handshake.v1.request import SaslHandshakeRequest

from raylog.gateway.authentication.logins import SaslMechanisms
from raylog.gateway.authentication.tls import Tls
from raylog.model.errors import InvalidError
from raylog.model.runtime.clock import SystemClock
from raylog.model.runtime.logs import role_logger
from raylog.model.security import ListenerSecurity, salted_password, scram_credential
from tests.unit.gateway.handlers.test_produce import BATCH, log, produce, results

SCRAM, PLAIN = "SCRAM-SHA-256", "PLAIN"
SALT = b"a salt for tests"
CREDENTIAL = scram_credential(SCRAM, salted_password(SCRAM, "secret", SALT, 4096), SALT, 4096)
CREDENTIALS = {("alice", SCRAM): CREDENTIAL}


LOGINS = SaslMechanisms(ListenerSecurity(sasl=True), lambda: CREDENTIALS, SystemClock(), role_logger("gateway"))


def new_login(mechanism):
    login = LOGINS.new(is_encrypted=True)
    assert login.begin(mechanism)
    return login


async def test_a_password_is_known_by_the_credential_of_any_mechanism():
    login = new_login(PLAIN)
    assert await login.evaluate_token(b"\0alice\0secret") == b""
    assert login.session.user == "alice"
    with pytest.raises(InvalidError, match="when none was expected"):
        await login.evaluate_token(b"\0alice\0secret")


@pytest.mark.parametrize(
    "token",
    [
        b"\0alice\0guess",
        b"\0bob\0secret",
        b"\0\0",
        b"bob\0alice\0secret",
        b"alice",
        b"",
        b"\0alice\0secret\0more",
        b"\xff\0alice\0secret",
        b"\0alice\0" + b"x" * 100_000,
    ],
)
async def test_after_a_wrong_plain_token_there_is_no_second_try(token):
    login = new_login(PLAIN)
    with pytest.raises(InvalidError):
        await login.evaluate_token(token)
    with pytest.raises(InvalidError, match="when none was expected"):
        await login.evaluate_token(b"\0alice\0secret")
    assert login.session is None


@pytest.mark.parametrize(
    "token", [b"", b"n,,n=bob,r=abc", b"n,,r=abc", b"p=tls-unique,,n=alice,r=abc", b"\xff", b"n,,n=alice,r="]
)
async def test_a_wrong_first_scram_token_is_refused(token):
    login = new_login(SCRAM)
    with pytest.raises(InvalidError):
        await login.evaluate_token(token)
    assert login.session is None


async def test_a_scram_login_without_the_right_proof_is_refused():
    login = new_login(SCRAM)
    first = (await login.evaluate_token(b"n,,n=alice,r=abc")).decode()
    nonce = first.split(",")[0]
    with pytest.raises(InvalidError, match="name or the password"):
        await login.evaluate_token(f"c=biws,{nonce},p={'A' * 43}=".encode())
    assert login.session is None


def test_one_mechanism_is_begun_and_a_plain_one_only_where_passwords_are_taken():
    login = LOGINS.new(is_encrypted=False)
    assert login.mechanisms == ("SCRAM-SHA-256", "SCRAM-SHA-512")
    assert not login.begin(PLAIN)
    assert login.begin(SCRAM)
    assert not login.begin(SCRAM)


async def test_before_a_login_nothing_else_is_served_however_well_known_its_bytes_are(make_world):
    world = await make_world(security=ListenerSecurity(sasl=True))
    leader = await world.leader(1, log(100))
    await world.topic("t", [1])
    world.controller.publish(scram_credentials=CREDENTIALS, broker_configs={"super.users": "User:alice"})
    await world.settled()
    request = produce({("t", 0): BATCH})
    (stranger, other) = (await world.client(), await world.client())
    assert (await stranger.ask(ApiVersionsRequest(client_software_name="a", client_software_version="1"))).api_keys
    await log_in(other)
    for _ in range(3):  # its bytes are learnt, and recognised from then on
        assert list(results(await other.ask(request)).values()) == [(ErrorCode.none, 100)]
    stranger.send(request)
    assert await stranger.is_closed()
    assert len(leader.requests) == 3


async def log_in(client):
    from scramp import ScramClient

    scram = ScramClient([SCRAM], "alice", "secret")
    assert (await client.ask(SaslHandshakeRequest(mechanism=SCRAM))).error_code is ErrorCode.none
    first = await client.ask(SaslAuthenticateRequest(auth_bytes=scram.get_client_first().encode()))
    scram.set_server_first(first.auth_bytes.decode())
    final = await client.ask(SaslAuthenticateRequest(auth_bytes=scram.get_client_final().encode()))
    scram.set_server_final(final.auth_bytes.decode())


async def test_a_failed_login_is_answered_and_then_closed(make_world):
    world = await make_world(security=ListenerSecurity(sasl=True))
    client = await world.client()
    refused = await client.ask(SaslHandshakeRequest(mechanism="GSSAPI"))
    assert refused.error_code is ErrorCode.unsupported_sasl_mechanism
    assert refused.mechanisms == ("SCRAM-SHA-256", "SCRAM-SHA-512")
    assert await client.is_closed()
    client = await world.client()
    await client.ask(SaslHandshakeRequest(mechanism=SCRAM))
    answer = await client.ask(SaslAuthenticateRequest(auth_bytes=b"n,,n=bob,r=abc"))
    assert answer.error_code is ErrorCode.sasl_authentication_failed
    assert await client.is_closed()


async def test_api_versions_during_the_exchange_gets_an_error_and_ends_the_connection(make_world):
    client = await (await make_world(security=ListenerSecurity(sasl=True))).client()
    versions = ApiVersionsRequest(client_software_name="test", client_software_version="1")
    assert (await client.ask(versions)).error_code is ErrorCode.none
    await client.ask(SaslHandshakeRequest(mechanism=SCRAM))
    assert (await client.ask(versions)).error_code is ErrorCode.illegal_sasl_state
    assert await client.is_closed()


async def test_a_long_request_before_a_login_is_refused(make_world):
    world = await make_world(security=ListenerSecurity(sasl=True))
    client = await world.client()
    client.writer.write((600 * 1024).to_bytes(4, "big"))
    assert await client.is_closed()


async def send_token(client, token):
    """As it is, after SaslHandshake 0."""
    client.writer.write(len(token).to_bytes(4, "big") + token)
    return await client.receive_frame()


async def test_after_the_first_handshake_tokens_have_no_requests_around_them(make_world):
    from scramp import ScramClient

    world = await make_world(security=ListenerSecurity(sasl=True))
    world.controller.publish(scram_credentials=CREDENTIALS, broker_configs={"super.users": "User:alice"})
    await world.settled()
    client = await world.client()
    assert (await client.ask(SaslHandshakeRequestV0(mechanism=SCRAM))).error_code is ErrorCode.none
    scram = ScramClient([SCRAM], "alice", "secret")
    scram.set_server_first((await send_token(client, scram.get_client_first().encode())).decode())
    scram.set_server_final((await send_token(client, scram.get_client_final().encode())).decode())
    assert (await client.ask(MetadataRequest(topics=()))).cluster_id == "test-cluster"


@pytest.mark.parametrize("handshake", [SaslHandshakeRequestV0, SaslHandshakeRequest])
async def test_what_follows_the_last_token_at_once_waits_for_the_login(make_world, handshake):
    world = await make_world(security=ListenerSecurity(sasl=True, plain_without_tls=True))
    world.controller.publish(scram_credentials=CREDENTIALS, broker_configs={"super.users": "User:alice"})
    await world.settled()
    client = await world.client()
    assert (await client.ask(handshake(mechanism=PLAIN))).error_code is ErrorCode.none
    token = b"\0alice\0secret"
    if handshake is SaslHandshakeRequestV0:
        client.writer.write(len(token).to_bytes(4, "big") + token)
    else:
        client.send(SaslAuthenticateRequest(auth_bytes=token))
    client.send(MetadataRequest(topics=()))
    if handshake is SaslHandshakeRequestV0:
        assert await client.receive_frame() == b""
    else:
        assert (await client.receive())[1].error_code is ErrorCode.none
    assert (await client.receive())[1].cluster_id == "test-cluster"


async def test_a_bare_token_that_is_wrong_closes_the_connection_without_an_answer(make_world):
    world = await make_world(security=ListenerSecurity(sasl=True))
    for token in (b"n,,n=bob,r=abc", b"", b"\xff", b"x" * 600 * 1024):
        client = await world.client()
        await client.ask(SaslHandshakeRequestV0(mechanism=SCRAM))
        client.writer.write(len(token).to_bytes(4, "big") + token)
        assert await client.is_closed()
    client = await world.client()
    assert (
        await client.ask(SaslHandshakeRequestV0(mechanism=PLAIN))
    ).error_code is ErrorCode.unsupported_sasl_mechanism
    assert await client.is_closed()


async def test_where_no_login_is_asked_for_there_is_none(world):
    client = await world.client()
    assert (await client.ask(SaslHandshakeRequest(mechanism=SCRAM))).error_code is ErrorCode.illegal_sasl_state
    assert (await client.ask(SaslAuthenticateRequest(auth_bytes=b""))).error_code is ErrorCode.illegal_sasl_state


def issue(path: Path, authority: trustme.CA) -> None:
    authority.issue_cert("localhost").private_key_and_cert_chain_pem.write_to_path(str(path))


@pytest.mark.long
def test_a_changed_certificate_is_taken_and_a_broken_one_is_not(tmp_path):
    path, authority = tmp_path / "server.pem", trustme.CA()
    issue(path, authority)
    tls = Tls(ListenerSecurity(certificate=str(path)))
    first = _shown_certificate(tls, authority)
    assert not tls.renew()
    issue(path, authority)
    assert tls.renew()
    second = _shown_certificate(tls, authority)
    assert second != first
    path.write_text("broken")
    with pytest.raises(InvalidError, match="cannot be used"):
        tls.renew()
    assert _shown_certificate(tls, authority) == second
    assert not tls.renew(), "it is told once"


def test_an_intermediate_client_ca_admits_its_own_clients_but_no_others_of_its_root(tmp_path):
    server, trusted, root = tmp_path / "server.pem", tmp_path / "trusted.pem", trustme.CA()
    intermediate = root.create_child_ca()
    issue(server, root)
    intermediate.cert_pem.write_to_path(str(trusted))
    tls = Tls(ListenerSecurity(certificate=str(server), client_ca=str(trusted)))
    assert _shown_certificate(tls, root, intermediate.issue_cert("alice"))
    for other in (root, root.create_child_ca()):
        with pytest.raises(ssl.SSLCertVerificationError):
            _shown_certificate(tls, root, other.issue_cert("alice"))


def _shown_certificate(tls, authority, own=None):
    """What a client is shown, without a socket. ``own`` is the client's certificate."""
    context = ssl.create_default_context()
    authority.configure_trust(context)
    if own is not None:
        own.configure_cert(context)
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    client = context.wrap_bio(to_client, to_server, server_hostname="localhost")
    server = tls.context.wrap_bio(to_server, to_client, server_side=True)
    for side in (client, server, client, server):
        with suppress(ssl.SSLWantReadError):
            side.do_handshake()
    return client.getpeercert(binary_form=True)


@pytest.mark.parametrize("content", [None, "no certificate"])
def test_a_certificate_that_is_no_good_is_refused_with_a_sentence(tmp_path, content):
    path = tmp_path / "server.pem"
    if content is not None:
        path.write_text(content)
    with pytest.raises(InvalidError, match=str(path)):
        Tls(ListenerSecurity(certificate=str(path)))
