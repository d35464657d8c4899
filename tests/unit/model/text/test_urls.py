"""The credentials in a URL appear in no error message or log line, even if the URL is invalid."""

import logging
import sys
from collections.abc import Callable

import pytest

from raylog.model.errors import InvalidError, RetryError
from raylog.model.runtime.logs import LogfmtFormatter, fields
from raylog.model.security import KEYS_URL
from raylog.model.settings.broker_config import validate
from raylog.model.text.urls import redact
from raylog.protocol.client.oauth import request_token
from raylog.protocol.client.properties import TOKEN_URL, ClientProperties
from raylog.registry.http_client import HttpRegistry
from raylog.source import settings
from raylog.storage.stores.store_url import local_folder
from raylog.storage.wals.wal_class import parse_wal_class

PASSWORDS = [f"hunter{separator}sesame" for separator in ("", *"/?#@:[ ")]
OAUTH = {"security.protocol": "sasl_ssl", "sasl.mechanism": "OAUTHBEARER"}


@pytest.mark.parametrize("password", [*PASSWORDS, "123/sesame"])
def test_a_password_is_hidden_whatever_it_contains(password: str) -> None:
    text = "Cannot reach 'redis://{}@cache:6379/0' through http://{}@proxy: ask ops@example.com."
    assert redact(text.format(f":{password}", f"me:{password}")) == text.format("***", "***")


@pytest.mark.parametrize(
    ("text", "shown"),
    [
        ("https://hunter@host/x", "https://***@host/x"),
        ("https://host/x?sv=1&sig=hunter&X-Amz-Signature=a", "https://host/x?sv=1&sig=***&X-Amz-Signature=***"),
        ("postgresql://db/x?password=hun.ter: refused", "postgresql://db/x?password=***: refused"),
        ("Max retries exceeded with url: /v1?apiKey=hunter (x)", "Max retries exceeded with url: /v1?apiKey=*** (x)"),
    ],
)
def test_tokens_are_hidden(text: str, shown: str) -> None:
    assert redact(text) == shown


@pytest.mark.parametrize(
    "text",
    [
        "s3://bucket/team@example?endpoint=http://127.0.0.1:9000&sign_bodies=true",
        "file:///home/me@example/data",
        "https://idp.example/jwk/robot@project.example",
        "There is no cluster in s3://bucket: grant access to robot@project.example.",
        "SIX://[::1]:9092 and http://host:80 deny User:alice@EXAMPLE.COM",
    ],
)
def test_other_text_is_unchanged(text: str) -> None:
    assert redact(text) == text


USES: dict[str, Callable[[str], object]] = {
    "keys": lambda url: validate({KEYS_URL: url}, at_start=True),
    "token endpoint": lambda url: request_token(ClientProperties({TOKEN_URL: url})),
    "link's token endpoint": lambda url: settings.check("127.0.0.1:1", OAUTH | {TOKEN_URL: url}),
    "link's source": lambda url: settings.check(url, {}),
    "store's endpoint": lambda url: local_folder(f"s3://bucket?endpoint={url}"),
}


@pytest.mark.parametrize("use", USES)
def test_a_rejected_url_is_not_echoed(use: str) -> None:
    for scheme in ("https://", "https:/", "htps://", ""):
        for password in PASSWORDS:
            with pytest.raises(InvalidError) as refusal:
                USES[use](f"{scheme}me:{password}@127.0.0.1:1")
            assert "hunter" not in str(refusal.value)
            assert "sesame" not in str(refusal.value)


@pytest.mark.parametrize("use", [HttpRegistry, lambda url: parse_wal_class("fast", url)])
def test_the_start_of_a_password_is_not_reported_as_a_port(use: Callable[[str], object]) -> None:
    with pytest.raises(InvalidError) as refusal:
        use("https://me:hunter/sesame@127.0.0.1")
    assert "hunter" not in str(refusal.value)


def test_a_librarys_error_is_redacted_in_messages_and_logs() -> None:
    error = OSError("cannot connect to the proxy http://me:hunter@proxy")
    assert str(RetryError(f"Failed: {error}.")) == "Failed: cannot connect to the proxy http://***@proxy."
    try:
        raise error
    except OSError:
        record = logging.root.makeRecord("x", 40, "", 0, "%s", (error,), sys.exc_info(), extra=fields(error=error))
    line = LogfmtFormatter().format(record)
    assert "hunter" not in line
    assert line.count("http://***@proxy") == 3
