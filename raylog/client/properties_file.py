"""Reads a client properties file, written for Kafka's Java tools or for librdkafka, into librdkafka's properties.

Java's credentials, truststores and keystores are translated. A setting that the commands cannot apply is ignored,
unless that would weaken security. The file holds secrets, so errors name a setting but never quote its value.
"""

import re
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from raylog.client.connection import addresses_in
from raylog.client.key_stores import store_properties
from raylog.model.errors import InvalidError
from raylog.model.text.properties import parse_properties
from raylog.model.text.text_files import read_text
from raylog.protocol.client.properties import ALIASES, CLIENT_ID, CLIENT_SECRET, EXTENSIONS, MECHANISM, SCOPE, TOKEN_URL

_JAAS: Final = "sasl.jaas.config"
_PROTOCOL: Final = "security.protocol"
_HOST_CHECK: Final = "ssl.endpoint.identification.algorithm"

_NAME: Final = re.compile(r"acks|debug|partitioner|retries|log_level|[a-z]+(\.[a-z0-9_]+)+")
"""The form of a setting's name. Anything else may be a stray part of a secret."""
_ADDRESS: Final = re.compile(r"[\w.:%\[\]-]+:\d+")
_LIBRDKAFKA_LINE: Final = re.compile(
    r"^\s*(sasl\.(username|password|mechanisms|oauthbearer\.method)|ssl\.(ca|certificate|key)\.(location|pem))\s*=",
    re.MULTILINE,
)
_OF_THE_COMMANDS: Final = re.compile(
    r"(topic\.)?(group\..*|auto\..*|enable\.(auto\..*|idempotence|partition\.eof)|allow\.auto\.create\.topics"
    r"|partition\.assignment\.strategy|transaction.*|(request\.required\.)?acks|(message\.send\.max\.)?retries"
    r"|max\.in\.flight.*|compression\..*|(delivery|message)\.timeout\.ms)"
)
"""The settings that each command chooses for itself, because its guarantees or its options depend on them."""
_SECURITY: Final = re.compile(r"(enable\.)?(security|sasl|ssl|https)\..*")
_HARMLESS: Final = re.compile(
    r"sasl\.(kerberos\..*|login\.(refresh|retry|connect|read)\..*)"
    r"|ssl\.(keymanager\.algorithm|secure\.random\.implementation)"
)
_SATISFIED_BY: Final = {
    "ssl.protocol": re.compile(r"TLS(v1(\.[123])?)?"),
    "ssl.enabled.protocols": re.compile(r".*TLSv1\.2.*"),
    "ssl.trustmanager.algorithm": re.compile(r"PKIX|SunX509"),
    "sasl.login.callback.handler.class": re.compile(r"org\.apache\.kafka\..*\.OAuthBearerLoginCallbackHandler"),
}
"""Java's security settings, with the values that demand no more than the commands do anyway."""
_TLS_RESTRICTIONS: Final = ("ssl.cipher.suites", "ssl.curves.list", "ssl.sigalgs.list")
"""Java's cipher suites also restrict TLS 1.3, unlike librdkafka's. Direct connections cannot apply the other two."""

_JAAS_WORD: Final = r"""[^\s"'=;/]+"""
_JAAS_QUOTED: Final = r""""(?:\\.|[^"\\])*"|'(?:\\.|[^'\\])*'"""
_JAAS_COMMENT: Final = re.compile(rf"({_JAAS_QUOTED})|/\*.*?\*/|//[^\n]*", re.DOTALL)
_JAAS_OPTION: Final = re.compile(rf"\s*({_JAAS_WORD})\s*=\s*({_JAAS_QUOTED}|{_JAAS_WORD}(?![^\s;]))")
_JAAS_ENTRY: Final = re.compile(
    rf"\s*([\w.]+)\s+(?i:required|requisite|sufficient|optional)((?:{_JAAS_OPTION.pattern})*)\s*;\s*"
)
_JAAS_ESCAPE: Final = re.compile(r"\\([0-3][0-7]{2}|[0-7]{1,2}|.)")
_JAAS_CONTROLS: Final = dict(zip("abfnrtv", "\a\b\f\n\r\t\v", strict=True))
_OAUTH_OPTIONS: Final = {"clientId": CLIENT_ID, "clientSecret": CLIENT_SECRET, "scope": SCOPE}
_RENAMED: Final = {alias: name for alias, name in ALIASES.items() if name != MECHANISM}


@dataclass(frozen=True, slots=True, kw_only=True)
class PropertiesFile:
    bootstrap: str
    """The file's bootstrap servers, or an empty string."""
    properties: dict[str, str]
    ignored: list[str]
    """The names of the settings that have no effect on the commands."""


def read_properties_file(path: Path) -> PropertiesFile:
    """Read a client properties file, and the truststore and keystore that it names. Raises InvalidError."""
    what = f"The properties file {path}"
    text = read_text(path, what)
    try:
        return _translated(_settings_in(text))
    except InvalidError as error:
        raise InvalidError(f"{what} cannot be used: {str(error).removesuffix('.')}.") from None


def _settings_in(text: str) -> dict[str, str]:
    if _LIBRDKAFKA_LINE.search(text) and not re.search(rf"^\s*{re.escape(_JAAS)}", text, re.MULTILINE):
        text = text.replace("\\", "\\\\")  # librdkafka's files have no escapes
    settings = {_RENAMED.get(name, name): value.strip() for name, value in parse_properties(text).items()}
    for number, name in enumerate(settings, start=1):
        if not _NAME.fullmatch(name):
            raise InvalidError(
                f"entry {number} is not a setting such as security.protocol=SSL. Write one NAME=VALUE on each line, "
                "and end a line that continues with a backslash"
            )
    if _HOST_CHECK in settings:
        settings[_HOST_CHECK] = settings[_HOST_CHECK].lower() or "none"  # Java disables the check with an empty value
    return {name: value for name, value in settings.items() if value}


def _translated(settings: dict[str, str]) -> PropertiesFile:
    if "config.providers" in settings:
        for name in (name for name, value in settings.items() if "${" in value):
            raise InvalidError(f"{name} refers to a config provider, which only Java can run. Write the value itself")
    if _PROTOCOL not in settings:
        for name in (name for name in settings if name.endswith(f".{_PROTOCOL}")):
            raise InvalidError(f"the connection would not be secured by {name}. Write the settings without a prefix")
    servers = addresses_in(settings.pop("bootstrap.servers", ""))
    if not all(map(_ADDRESS.fullmatch, servers)):
        raise _invalid_value("bootstrap.servers")
    properties = _login_properties(settings.pop(_JAAS)) if _JAAS in settings else {}
    properties |= store_properties(settings)
    ignored = []
    for name, value in settings.items():
        if _is_applied(name, value):
            properties[name] = value
        else:
            ignored.append(name)
    if CLIENT_ID in properties and TOKEN_URL in properties:
        properties.setdefault("sasl.oauthbearer.method", "oidc")  # Java infers it
    return PropertiesFile(bootstrap=",".join(servers), properties=properties, ignored=ignored)


def _is_applied(name: str, value: str) -> bool:
    """Return whether to pass a setting to librdkafka. Raises InvalidError if it can be neither applied nor ignored."""
    if _OF_THE_COMMANDS.fullmatch(name) or (name, value.lower()) == ("isolation.level", "read_uncommitted"):
        return False
    complaint = _librdkafka_complaint(name, value)
    if not complaint and name not in _TLS_RESTRICTIONS:
        return True
    if f'property "{name}"' in complaint or f'value for "{name}"' in complaint:
        raise _invalid_value(name)
    is_satisfied = name in _SATISFIED_BY and _SATISFIED_BY[name].fullmatch(value)
    if _SECURITY.fullmatch(name) and not (_HARMLESS.fullmatch(name) or is_satisfied):
        raise InvalidError(
            f"the commands cannot apply {name}, and ignoring it could weaken security. Check its spelling, or remove "
            "it if the connection does not need it"
        )
    return False


def _invalid_value(name: str) -> InvalidError:
    return InvalidError(f"the value of {name} is not valid. Correct it, and write it without quotes or a comment")


def _librdkafka_complaint(name: str, value: str) -> str:
    """Return librdkafka's objection to a property, or an empty string.

    The library has no call that checks a property. It stops at the first invalid one, though, so a final unknown name
    keeps it from creating a client.
    """
    from confluent_kafka import KafkaException, Producer

    last = "raylog-end-of-properties"
    try:
        Producer({name: value, last: ""})
    except (KafkaException, TypeError, ValueError) as error:
        return "" if last in str(error) else str(error)
    raise AssertionError("librdkafka accepted an unknown property")


def _login_properties(jaas: str) -> dict[str, str]:
    """Translate the credentials in ``sasl.jaas.config``."""
    entry = _JAAS_ENTRY.fullmatch(_JAAS_COMMENT.sub(lambda found: found[1] or " ", jaas))
    if entry is None:
        raise InvalidError(f'{_JAAS} is malformed. Write it as MODULE required username="NAME" password="SECRET";')
    module = entry[1].rpartition(".")[2]
    options = {name: _jaas_value(value) for name, value in _JAAS_OPTION.findall(entry[2])}
    if module in ("PlainLoginModule", "ScramLoginModule") and options.get("tokenauth", "").lower() != "true":
        if not options.keys() >= {"username", "password"}:
            raise InvalidError(f"{_JAAS} lacks the option username or password. Add it")
        return {"sasl.username": options["username"], "sasl.password": options["password"]}
    if module == "OAuthBearerLoginModule" and not any(name.startswith(("ssl.", "unsecured")) for name in options):
        properties = {_OAUTH_OPTIONS[name]: value for name, value in options.items() if name in _OAUTH_OPTIONS}
        extensions = [
            f"{name.removeprefix('extension_')}={value}"
            for name, value in options.items()
            if name.startswith("extension_")
        ]
        return properties | ({EXTENSIONS: ",".join(extensions)} if extensions else {})
    raise InvalidError(
        f"{_JAAS} has a login module or an option that only Java supports. Use a password with PlainLoginModule or "
        "ScramLoginModule, or a client secret with OAuthBearerLoginModule"
    )


def _jaas_value(token: str) -> str:
    """Remove a value's quotes, and resolve its escapes as ``java.io.StreamTokenizer`` does."""

    def character(escape: re.Match[str]) -> str:
        code = escape[1]
        return chr(int(code, 8)) if code[0] in "01234567" else _JAAS_CONTROLS.get(code, code)

    return _JAAS_ESCAPE.sub(character, token[1:-1]) if token.startswith(("'", '"')) else token
