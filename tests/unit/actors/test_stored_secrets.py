"""The constructor arguments that Ray stores reveal no secret without Ray's token."""

import pickle

import pytest

from raylog.actors import ray_internals
from raylog.actors.startup.stored_secrets import new_secrets
from raylog.model.security import CredentialAlteration, scram_credential

CREDENTIAL = scram_credential("SCRAM-SHA-256", b"salted", b"salt", 4096)
USERS = (CredentialAlteration(user="admin", mechanism="SCRAM-SHA-256", credential=CREDENTIAL),)


@pytest.fixture(autouse=True)
def use_token(monkeypatch):
    def use(token):
        monkeypatch.setattr(ray_internals, "token_in_use", lambda: token)

    monkeypatch.setenv("RAY_USE_TLS", "1")
    monkeypatch.setenv("RAY_TLS_CA_CERT", "/home/ray/.raylog-ray/tls/0/ca.pem")
    use(b"first")
    return use


@pytest.mark.parametrize("users", [USERS, ()])
def test_a_role_with_the_token_receives_what_the_stored_bytes_hide(users):
    secret, sent = new_secrets(users)
    stored = pickle.dumps((secret, sent))
    received = pickle.loads(stored)
    assert received == (secret, users)
    for hidden in (secret.key, CREDENTIAL.server_key.encode(), b"first"):
        assert hidden not in stored + pickle.dumps(received[0])


def test_each_deployment_has_its_own_secret():
    assert new_secrets(())[0].key != new_secrets(())[0].key


def test_roles_that_restart_with_another_token_agree_on_another_secret(use_token):
    secret, sent = new_secrets(USERS)
    controller, leader = pickle.dumps((secret, sent)), pickle.dumps(secret)
    use_token(b"second")
    assert pickle.loads(controller) == (pickle.loads(leader), ())
    assert pickle.loads(leader).key != secret.key


@pytest.mark.parametrize(("token", "tls"), [(b"", "1"), (b"first", "0")])
def test_nodes_that_may_not_share_a_token_do_not_depend_on_it(use_token, monkeypatch, token, tls):
    monkeypatch.setenv("RAY_USE_TLS", tls)
    use_token(token)
    secret, sent = new_secrets(USERS)
    stored = pickle.dumps((secret, sent))
    use_token(b"second")
    assert pickle.loads(stored) == (secret, USERS)
