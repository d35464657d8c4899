"""``raylog ray start`` requires a token, and gives nodes and programs certificates that only this token yields."""

import os
import socket
import ssl
import stat
import subprocess
import sys
import threading
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest
from cryptography import x509

from raylog.actors.startup import ray_tls
from raylog.actors.startup.node_access import require_node_token, secure_node
from raylog.actors.startup.ray_hook import read_token, use_cluster_tls
from raylog.actors.startup.ray_tls import authority_key, issue_certificate
from raylog.model.errors import InvalidError

HEAD, WORKER = ["start", "--head"], ["start", "--address=127.0.0.1:1"]


@pytest.fixture(autouse=True)
def environ(tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path))
    return {"HOME": str(tmp_path)}


def names_in(path):
    certificate = x509.load_pem_x509_certificate(Path(path).read_bytes())
    return {
        str(name.value) for name in certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    }


@contextmanager
def head(token, connections=1):
    """Yield the address of a server that uses TLS with this token, or that responds like plain gRPC without one."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    if token:
        context.load_cert_chain(issue_certificate({"RAY_AUTH_TOKEN": token}).node_file)

    def respond():
        connection, _ = server.accept()
        with connection, suppress(OSError):
            if token:
                context.wrap_socket(connection, server_side=True).close()
            else:
                connection.recv(1 << 16)
                connection.sendall(bytes((0, 0, 0, 4, 0, 0, 0, 0, 0)))

    with socket.create_server(("127.0.0.1", 0)) as server:
        (thread := threading.Thread(target=lambda: [respond() for _ in range(connections)], daemon=True)).start()
        yield f"127.0.0.1:{server.getsockname()[1]}"
        thread.join()


def test_a_head_creates_a_private_token_once(environ, tmp_path):
    require_node_token(HEAD, environ)
    token = read_token(environ)
    require_node_token(HEAD, environ)
    assert (len(token), read_token(environ), environ["RAY_AUTH_MODE"]) == (64, token, "token")
    assert stat.S_IMODE((tmp_path / ".ray/auth_token").stat().st_mode) == 0o600


@pytest.mark.parametrize(
    ("arguments", "variables", "remedy"),
    [
        (WORKER, {}, "copy ~/.ray/auth_token from the head"),
        (HEAD, {"RAY_AUTH_MODE": "disabled"}, "unset that variable"),
        (WORKER, {"RAY_AUTH_MODE": "disabled", "RAY_AUTH_TOKEN": "token"}, "unset that variable"),
        (HEAD, {"RAY_AUTH_TOKEN_PATH": "/no/such/file"}, "put the cluster's token there"),
        (HEAD, {"RAY_AUTH_TOKEN": " "}, "is blank"),
    ],
)
def test_no_node_starts_without_a_token(environ, tmp_path, arguments, variables, remedy):
    with pytest.raises(InvalidError, match=remedy):
        secure_node(arguments, environ | variables)
    assert not list(tmp_path.iterdir())


@pytest.mark.parametrize("value", ["0", "1"])
def test_the_operators_own_tls_setting_stays(environ, value):
    environ |= {"RAY_USE_TLS": value, "RAYLOG_RAY_TLS": "1"}
    secure_node(HEAD, environ)
    use_cluster_tls(environ)
    assert (environ["RAY_USE_TLS"], [name for name in environ if name.startswith("RAY_TLS")]) == (value, [])


@pytest.mark.long
def test_a_node_does_not_keep_a_certificate_that_it_has_inherited(environ):
    inherited = issue_certificate({"RAY_AUTH_TOKEN": "former"}).variables
    secure_node(HEAD, environ := environ | inherited)
    assert environ["RAY_TLS_CA_CERT"] != inherited["RAY_TLS_CA_CERT"]


def test_a_certificate_covers_the_nodes_names_and_never_expires(environ, tmp_path, monkeypatch):
    (resolver := tmp_path / "resolv.conf").write_text("nameserver 127.0.0.1\nsearch space.svc.local. svc.local\n")
    monkeypatch.setattr(ray_tls, "_RESOLVER", resolver)
    environ["RAYLOG_RAY_NAMES"] = "head-svc, ray.example"
    secure_node([*HEAD, "--node-ip-address", "192.0.2.7"], environ)
    wanted = {"127.0.0.1", "localhost", "192.0.2.7", "head-svc", "head-svc.space.svc.local", "ray.example"}
    assert names_in(environ["RAY_TLS_SERVER_CERT"]) > wanted
    assert stat.S_IMODE(Path(environ["RAY_TLS_SERVER_KEY"]).stat().st_mode) == 0o600
    for name in ("RAY_TLS_SERVER_CERT", "RAY_TLS_CA_CERT"):
        certificate = x509.load_pem_x509_certificate(Path(environ[name]).read_bytes())
        assert (certificate.not_valid_before_utc.year, certificate.not_valid_after_utc.year) == (1970, 9999)


@pytest.mark.long
def test_a_later_start_changes_no_file_that_a_running_node_reads():
    first = issue_certificate({"RAY_AUTH_TOKEN": "token"})
    before = first.node_file.read_bytes(), first.authority_file.read_bytes()
    assert issue_certificate({"RAY_AUTH_TOKEN": "token\n"}) == first
    issue_certificate({"RAY_AUTH_TOKEN": "token"}, ["192.0.2.7"])
    issue_certificate({"RAY_AUTH_TOKEN": "another"})
    assert (first.node_file.read_bytes(), first.authority_file.read_bytes()) == before


def test_every_release_derives_the_same_authority():
    assert f"{authority_key(b'token').public_key().public_numbers().x:x}".startswith("12b4b95a93b4209adcb0d8d5")


@pytest.mark.long
def test_a_node_joins_a_head_with_its_token_or_one_that_is_still_starting(environ):
    environ["RAY_AUTH_TOKEN"] = "token"
    with head("token") as address:
        assert secure_node(["start", "--address", address], dict(environ)) == ["start", "--address", address]
    assert secure_node(["start", "--address", address], environ) == ["start", "--address", address]
    assert environ["RAY_USE_TLS"] == "1"


@pytest.mark.long
def test_a_name_that_the_heads_certificate_lacks_is_resolved(environ):
    with head("token", connections=2) as address:
        alias = address.replace("127.0.0.1", "127.1")
        arguments = secure_node(["start", f"--address={alias}"], environ | {"RAY_AUTH_TOKEN": "token"})
    assert arguments[-1] == f"--address={address}"


@pytest.mark.long
@pytest.mark.parametrize(("token", "remedy"), [("another", "copy ~/.ray/auth_token"), ("", "set RAY_USE_TLS=0")])
def test_a_node_refuses_any_other_head(environ, token, remedy):
    with head(token) as address, pytest.raises(InvalidError, match=remedy):
        secure_node(["start", f"--address={address}"], environ | {"RAY_AUTH_TOKEN": "token"})


def test_a_container_without_the_token_does_not_fall_back_to_plaintext(environ):
    with pytest.raises(InvalidError, match="lacks the Ray cluster's authentication token"):
        use_cluster_tls(environ | {"RAYLOG_RAY_TLS": "1"})


@pytest.mark.long
def test_a_program_gets_the_settings_only_of_a_running_node_with_its_token(tmp_path):
    (raylet := tmp_path / "raylet").symlink_to("/bin/sh")
    (tmp_path / "ray.py").write_text("import os; print(os.environ.get('RAY_TLS_CA_CERT'))")
    node = {"RAY_AUTH_TOKEN": str(tmp_path), "RAY_USE_TLS": "1", "RAY_TLS_CA_CERT": "/ca.pem"}

    def imported_with(token):
        environment = {"RAY_AUTH_TOKEN": token, "HOME": os.environ["HOME"]}
        return subprocess.check_output([sys.executable, "-c", "import ray"], env=environment, cwd=tmp_path, text=True)

    with subprocess.Popen([raylet, "-c", "read _"], env=node, stdin=subprocess.PIPE):
        assert (imported_with(str(tmp_path)), imported_with("another")) == ("/ca.pem\n", "None\n")
    assert imported_with(str(tmp_path)) == "None\n"
