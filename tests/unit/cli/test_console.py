"""Where a server's own console listens, and whom it trusts."""

from pathlib import Path

import pytest
import trustme

from raylog.cli.console import reserve_address, write_ca_bundle
from raylog.model.config import ClusterConfig
from raylog.model.errors import InvalidError
from tests.harness.command import run_command


def test_others_may_reach_it_only_where_people_log_in() -> None:
    with pytest.raises(InvalidError, match=r"without authenticating.*--sasl"):
        reserve_address(ClusterConfig(console="0.0.0.0:0"))
    with_logins = reserve_address(ClusterConfig(console="0.0.0.0:0", sasl=True))
    assert with_logins is not None
    with_logins.close()


def test_the_command_asks_for_an_option_before_it_lets_everybody_in(capfd: pytest.CaptureFixture[str]) -> None:
    assert "--without-login" in run_command(capfd, "console", "--listen", "0.0.0.0:0", fails=True)


def test_a_requested_console_that_cannot_log_in_is_reported(capfd: pytest.CaptureFixture[str]) -> None:
    assert reserve_address(ClusterConfig(tls_client_ca="ca.pem", console="127.0.0.1:0")) is None
    assert "requires a client certificate" in capfd.readouterr().err


def test_there_is_none_where_it_could_not_ask() -> None:
    assert reserve_address(ClusterConfig(console="")) is None
    assert reserve_address(ClusterConfig(tls_client_ca="ca.pem")) is None


def test_it_trusts_the_servers_certificate_and_gets_no_key(tmp_path: Path) -> None:
    certificate = trustme.CA().issue_cert("localhost")
    certificate.private_key_and_cert_chain_pem.write_to_path(str(tmp_path / "server.pem"))
    config = ClusterConfig(tls_certificate=str(tmp_path / "server.pem"), run_dir=str(tmp_path / "run"))
    text = write_ca_bundle(config).read_text(encoding="ascii")
    assert certificate.cert_chain_pems[0].bytes().decode().strip() in text
    assert "PRIVATE KEY" not in text
