"""Translates broker settings that were written for Kafka, such as its ``server.properties``, into Raylog's.

A setting is applied, ignored or rejected. It is ignored only if the cluster is no less secure without it. These rules
apply only to the user's file, never to a cluster's stored settings, so a stricter rule cannot stop a running cluster.
"""

import re
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from difflib import get_close_matches
from typing import Final

from raylog.model.acls import USER_PREFIX
from raylog.model.errors import InvalidError
from raylog.model.settings import broker_config
from raylog.model.settings import listener_keys as keys
from raylog.model.settings.broker_config_keys import BROKER_CONFIGS, SUPER_USERS, find
from raylog.model.settings.config_key import Effect
from raylog.model.settings.unused_settings import UNUSED_SETTINGS, is_unused

AUTHORIZER: Final = "authorizer.class.name"
RACK: Final = "broker.rack"
_LIMITS: Final = {
    "connections.max.idle.ms": "gateway.connection_idle_s_max",
    "fetch.max.bytes": "gateway.fetch_bytes_max",
    "group.share.max.share.sessions": "gateway.share_sessions_max",
    "socket.request.max.bytes": "gateway.request_bytes_max",
}
_OLD_ADDRESSES: Final = ("host.name", "port", "advertised.host.name", "advertised.port")
"""The predecessors of ``listeners``, which overrides them."""
_PLACEHOLDER: Final = re.compile(r"\$\{[^}]*:[^}]*\}")
_MECHANISM_PREFIX: Final = re.compile(r"\A(plain|scram-sha-\d+|oauthbearer|gssapi)\.")
_STANDARD_LOGIN: Final = re.compile(
    r"org\.apache\.kafka\.common\.security\.(plain\.Plain|scram\.Scram|oauthbearer\.OAuthBearer)LoginModule\s+\w+"
    r"""(\s+(?!user_)[\w.]+\s*=\s*("[^"]*"|'[^']*'|[^\s;"']+))*\s*;"""
)
"""A single JAAS login module that defines no users. Its options are the broker's own credentials."""


@dataclass(frozen=True, slots=True)
class _Unsupported:
    """A setting that Raylog cannot apply. It is rejected, unless its value is empty or describes what Raylog does."""

    complaint: str
    is_harmless: Callable[[str], object] = lambda _: False


def _among(*values: str) -> Callable[[str], bool]:
    return lambda value: value in values


_JAVA: Final = "names Java code, which Raylog cannot run: remove it if"
_OAUTH: Final = "org.apache.kafka.common.security.oauthbearer"
_NOT_PEM: Final = (
    "is for a key store that Raylog cannot read: convert the store to a PEM file without a password ('openssl pkcs12 "
    "-nodes'), set its type to PEM, and remove its passwords"
)
_UNSUPPORTED: Final = {
    AUTHORIZER: _Unsupported(
        f"{_JAVA} Kafka's standard ACLs, which are built in, are enough",
        _among(
            "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "kafka.security.authorizer.AclAuthorizer",
            "kafka.security.auth.SimpleAclAuthorizer",
        ),
    ),
    "principal.builder.class": _Unsupported(
        f"{_JAVA} ssl.principal.mapping.rules can derive the user names",
        _among("org.apache.kafka.common.security.authenticator.DefaultKafkaPrincipalBuilder"),
    ),
    "alter.config.policy.class.name": _Unsupported(f"{_JAVA} ACLs restrict changes enough"),
    "create.topic.policy.class.name": _Unsupported(f"{_JAVA} ACLs restrict new topics enough"),
    "client.quota.callback.class": _Unsupported(f"{_JAVA} 'raylog quotas' is enough"),
    "security.providers": _Unsupported(f"{_JAVA} OpenSSL's algorithms are acceptable"),
    "ssl.engine.factory.class": _Unsupported(f"{_JAVA} OpenSSL's TLS is acceptable"),
    "ssl.cipher.suites": _Unsupported("cannot be enforced: remove it if Python's default ciphers are acceptable"),
    "ssl.enabled.protocols": _Unsupported(
        "cannot be enforced: remove it if both TLS 1.2 and TLS 1.3 are acceptable", lambda value: "TLSv1.2" in value
    ),
    "ssl.key.password": _Unsupported(_NOT_PEM),
    "ssl.keystore.password": _Unsupported(_NOT_PEM),
    "ssl.truststore.password": _Unsupported(_NOT_PEM),
    "ssl.keystore.key": _Unsupported(f"cannot be inline: put it in the PEM file that {keys.KEYSTORE} names"),
    "ssl.keystore.certificate.chain": _Unsupported(f"cannot be inline: put it in the PEM file {keys.KEYSTORE} names"),
    "ssl.truststore.certificates": _Unsupported(f"cannot be inline: put it in the PEM file {keys.TRUSTSTORE} names"),
    "sasl.jaas.config": _Unsupported(
        "defines users or a login module that Raylog cannot use: remove it, and create the users with RAYLOG_ADMIN "
        "and 'raylog users'",
        _STANDARD_LOGIN.fullmatch,
    ),
    "sasl.server.callback.handler.class": _Unsupported(
        f"{_JAVA} Raylog's own users and its sasl.oauthbearer.* settings are enough",
        _among(
            f"{_OAUTH}.OAuthBearerValidatorCallbackHandler", f"{_OAUTH}.secured.OAuthBearerValidatorCallbackHandler"
        ),
    ),
    "sasl.oauthbearer.jwt.validator.class": _Unsupported(
        f"{_JAVA} the other sasl.oauthbearer.* settings are enough",
        _among(f"{_OAUTH}.DefaultJwtValidator", f"{_OAUTH}.BrokerJwtValidator"),
    ),
    "log.cleaner.enable": _Unsupported(
        "cannot turn log compaction off: remove it, and give topics cleanup.policy=delete instead",
        lambda value: value.lower() == "true",
    ),
    "log.message.timestamp.difference.max.ms": _Unsupported(
        "is obsolete: replace it with log.message.timestamp.before.max.ms and log.message.timestamp.after.max.ms"
    ),
}
_STORE_TYPES: Final = (keys.KEYSTORE_TYPE, keys.TRUSTSTORE_TYPE)
_LISTENER_DEFAULTS: Final = (*keys.FILES, *_STORE_TYPES, keys.CLIENT_AUTH, keys.MECHANISMS)
"""The per-listener settings that Kafka also accepts without a prefix, as a default for all listeners."""
_KAFKA_NAMES: Final = frozenset(
    (*BROKER_CONFIGS, *UNUSED_SETTINGS, *_UNSUPPORTED, *_LISTENER_DEFAULTS, *_OLD_ADDRESSES)
)


@dataclass(slots=True, kw_only=True)
class Translation:
    broker: dict[str, str] = field(default_factory=dict)
    limits: dict[str, float] = field(default_factory=dict)
    """The limits that stand in for Kafka's settings."""
    rack: str = ""
    ignored: list[str] = field(default_factory=list)
    """The names of the settings without an effect. Those that DescribeConfigs shows are also in ``broker``."""
    rejections: list[str] = field(default_factory=list)
    """One sentence for each rejected setting."""
    warnings: list[str] = field(default_factory=list)


def is_broker_setting(name: str) -> bool:
    return name in _KAFKA_NAMES or name.startswith("listener.name.")


def similar_setting(name: str) -> str | None:
    """Return the broker setting of which ``name`` is probably a misspelling."""
    return next(iter(get_close_matches(name.lower(), _KAFKA_NAMES, n=1, cutoff=0.85)), None)


def translate(settings: Mapping[str, str]) -> Translation:
    """Sort the broker settings of a configuration file into those to apply, to ignore and to reject."""
    translation, listeners = Translation(), _Listeners(settings)
    for name, value in settings.items():
        try:
            if not _apply(translation, listeners, name, value):
                translation.ignored.append(name)
        except InvalidError as error:
            translation.rejections.append(str(error))
    return translation


class _Listeners:
    """Determines which listeners a setting applies to. ``listener_settings`` validates the listeners afterwards."""

    def __init__(self, settings: Mapping[str, str]) -> None:
        self._settings = settings
        self.are_declared = keys.LISTENERS in settings
        self.of_controllers = {name for name, _ in self._pairs(keys.CONTROLLER_NAMES)}
        mapped = dict(self._pairs(keys.PROTOCOL_MAP))
        names = (name for name, _ in self._pairs(keys.LISTENERS) if name not in self.of_controllers)
        self.protocols = {name: mapped.get(name, name) for name in names}

    def _pairs(self, setting: str) -> Iterator[tuple[str, str]]:
        for item in self._settings.get(setting, "").lower().split(","):
            name, _, rest = item.partition(":")
            if name.strip():
                yield name.strip(), rest.strip()

    def split(self, name: str) -> tuple[str | None, str]:
        """Return the declared listener that a setting's name is prefixed with, if any, and the name without prefix."""
        for listener in sorted({*self.protocols, *self.of_controllers}, key=len, reverse=True):
            if name.startswith(prefix := keys.prefixed(listener, "")):
                return listener, name.removeprefix(prefix)
        return None, name

    def inheriting(self, name: str) -> list[str]:
        """Return the client listeners for which Kafka would use a TLS or SASL setting that has no prefix."""
        return [
            listener
            for listener, protocol in self.protocols.items()
            if keys.prefixed(listener, name) not in self._settings and self._uses(listener, protocol, name)
        ]

    def _uses(self, listener: str, protocol: str, name: str) -> bool:
        if name.startswith("sasl."):
            return protocol.startswith("sasl")
        if name == keys.CLIENT_AUTH:
            return protocol == "ssl"  # a SASL_SSL listener needs the prefix (KIP-684)
        if name.startswith("ssl.truststore."):
            default = self._settings.get(keys.CLIENT_AUTH, "none") if protocol == "ssl" else "none"
            if self._settings.get(keys.prefixed(listener, keys.CLIENT_AUTH), default).strip().lower() == "none":
                return False
        return protocol.endswith("ssl")


def _apply(translation: Translation, listeners: _Listeners, name: str, value: str) -> bool:
    """Add one setting to the translation, and return whether it has an effect. Raises InvalidError to reject it."""
    listener, suffix = listeners.split(name)
    plain = _MECHANISM_PREFIX.sub("", suffix) if listener else name
    if is_unused(plain) or (listener in listeners.of_controllers and is_broker_setting(plain)):
        return False
    is_default = name in _LISTENER_DEFAULTS or (name in _UNSUPPORTED and name.startswith(("ssl.", "sasl.")))
    heirs = listeners.inheriting(name) if is_default else []
    if is_default and listeners.are_declared and not heirs:
        if name == keys.CLIENT_AUTH and value.strip().lower() != "none" and "ssl" not in listeners.protocols.values():
            raise InvalidError(
                f"{name} applies only to SSL listeners, and there is none: set listener.name.NAME.{name} for a "
                "SASL_SSL listener, or remove it."
            )
        return False
    if unsupported := _UNSUPPORTED.get(plain):
        if value.strip() and not unsupported.is_harmless(value.strip()):
            raise InvalidError(f"{name} {unsupported.complaint}.")
        return name == AUTHORIZER and bool(value.strip())
    _check_value(name, plain, value)
    if name == SUPER_USERS:
        translation.warnings += _ineffective_super_users(value)
    if name in _OLD_ADDRESSES:
        if not listeners.are_declared:
            raise InvalidError(f"{name} is obsolete: replace it with {keys.LISTENERS} and {keys.ADVERTISED}.")
        return False
    if name == RACK:
        translation.rack = value.strip()
        return True
    if name in _LIMITS:
        return _apply_limit(translation, name, value)
    if heirs:
        translation.broker |= {keys.prefixed(heir, name): value for heir in heirs}
        return True
    return _apply_as_it_is(translation, name, value)


def _check_value(name: str, plain: str, value: str) -> None:
    """Raise InvalidError for a value that would parse, but not do what the operator expects. ``plain`` is the name
    without a listener's prefix."""
    if _PLACEHOLDER.search(value):
        raise InvalidError(f"{name} refers to a config provider, which Raylog cannot run: write the value itself.")
    if plain in _STORE_TYPES and value.strip().upper() not in ("", "PEM"):
        raise InvalidError(f"{name} {_NOT_PEM}.")


def _ineffective_super_users(value: str) -> Iterator[str]:
    """Yield a warning for each entry of ``super.users`` that names no user."""
    for entry in filter(None, map(str.strip, value.split(";"))):
        if not re.fullmatch(f"{USER_PREFIX}.+", entry) or re.search(rf"[,\s]{USER_PREFIX}", entry, re.IGNORECASE):
            yield (
                f"The entry {entry!r} in {SUPER_USERS} grants nothing: begin each user with '{USER_PREFIX}' and "
                "separate them with semicolons, as in User:alice;User:bob."
            )


def _apply_limit(translation: Translation, name: str, value: str) -> bool:
    key = BROKER_CONFIGS[name]
    number = key.parse(value)
    assert isinstance(number, int)
    if number > 0 and str(number) != key.default:
        translation.limits[_LIMITS[name]] = number / 1000 if name.endswith(".ms") else number
    return number > 0  # Raylog's limits cannot be turned off


def _apply_as_it_is(translation: Translation, name: str, value: str) -> bool:
    key = find(name)
    if key is None and name in _LISTENER_DEFAULTS:
        raise InvalidError(f"{name} has no effect without {keys.LISTENERS}: set that too, as in SASL_SSL://:9092.")
    if key is None and not is_broker_setting(name) and (similar := similar_setting(name)):
        raise InvalidError(f"Unknown broker config name: {name}. Did you mean {similar}?")
    translation.broker |= broker_config.validate({name: value}, at_start=True)
    return key is not None and key.effect is Effect.ACTS
