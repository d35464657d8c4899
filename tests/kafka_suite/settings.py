"""Turns what a test has configured into Raylog's settings, with Raylog's own reader of ``server.properties``."""

import re
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from raylog.model.config import ClusterConfig
from raylog.model.errors import InvalidError
from raylog.model.limits import Limits
from raylog.model.security import CredentialAlteration, ListenerSecurity, ScramCredential, user_credentials
from raylog.model.settings.listener_settings import named_listeners
from raylog.model.settings.server_properties import AUTHORIZER, translate

FIRST_PORT = 22000
"""In the worker's own network."""
ADAPTER_LISTENER, ADAPTER_USER = "ADAPTER", "adapter"

_LISTENER_TOKEN_RULE = re.compile(r"^listener\.name\.\w+\.oauthbearer\.(?=sasl\.oauthbearer\.)")
_SERVER_RULES = "RULE:^O=A server,.*/server/,RULE:^O=A .*,CN=super-user$/server/"
_PLUGIN_EQUIVALENTS = {
    "kafka.api.SslEndToEndAuthorizationTest$TestPrincipalBuilder": {
        "ssl.principal.mapping.rules": f"{_SERVER_RULES},DEFAULT"
    },
    "kafka.api.SslAdminIntegrationTest$TestPrincipalBuilder": {
        "ssl.principal.mapping.rules": f"{_SERVER_RULES},RULE:^O=A .*,CN=client$/client/,RULE:.*/ANONYMOUS/"
    },
    "kafka.api.SslAdminIntegrationTest$TestableStandardAuthorizer": {
        AUTHORIZER: "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
    },
}
"""The settings with which an operator would replace some of the tests' plugins."""


class NotApplicableError(Exception):
    """The test needs something that only Kafka's own broker has."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Settings:
    broker: dict[str, str]
    limits: Limits
    security: ListenerSecurity
    credentials: list[list[CredentialAlteration]]
    dropped: list[str]
    """Raylog's explanation for each setting that it rejects."""


def settings_for(test: Mapping[str, Any]) -> Settings:
    """Translate a ``ClusterSettings`` of the Java adapter. Raises NotApplicableError."""
    translation = translate(_with_listeners(_migrated(test["properties"]), test["protocols"]))
    for rejection in translation.rejections:
        if "Java code" in rejection:
            raise NotApplicableError(f"broker plugin: {rejection.split()[0]}")
    try:
        security = ClusterConfig(broker=translation.broker, sasl_plain_without_tls=True).security
        named_listeners(translation.broker, security)
    except InvalidError as error:
        raise NotApplicableError(f"rejected setting: {error}") from error
    passwords = [user_credentials(user, password) for user, password in test["passwords"].items()]
    return Settings(
        broker=translation.broker,
        limits=Limits.from_mapping(translation.limits),
        security=security,
        credentials=[*passwords, *([_scram(each)] for each in test["credentials"])],
        dropped=translation.rejections,
    )


def _migrated(properties: Mapping[str, str]) -> dict[str, str]:
    """Follow the advice of Raylog's error messages: replace plugins, and make a listener's token rules cluster-wide."""
    settings: dict[str, str] = {}
    for name, value in properties.items():
        settings |= _PLUGIN_EQUIVALENTS.get(value, {_LISTENER_TOKEN_RULE.sub("", name): value})
    return settings


def _with_listeners(properties: Mapping[str, str], protocols: Mapping[str, str]) -> dict[str, str]:
    """Add the test's listeners, and one for the adapter. Kafka enforces ACLs if it has an authorizer, and Raylog if a
    listener authenticates."""
    settings, listeners = dict(properties), {**protocols, ADAPTER_LISTENER: "PLAINTEXT"}
    if settings.get(AUTHORIZER):
        listeners["UNUSED"] = "SASL_PLAINTEXT"
        settings["listener.name.unused.sasl.enabled.mechanisms"] = "SCRAM-SHA-256"
        settings["super.users"] = ";".join(filter(None, [settings.get("super.users"), f"User:{ADAPTER_USER}"]))
    elif set(listeners.values()) != {"PLAINTEXT"}:
        settings["allow.everyone.if.no.acl.found"] = "true"
    ports = {name: FIRST_PORT + index for index, name in enumerate(listeners)}
    return settings | {
        "listeners": ",".join(f"{name}://127.0.0.1:{port}" for name, port in ports.items()),
        "advertised.listeners": ",".join(f"{name}://localhost:{port}" for name, port in ports.items()),
        "listener.security.protocol.map": ",".join(map(":".join, listeners.items())),
    }


def _scram(given: Mapping[str, Any]) -> CredentialAlteration:
    credential = ScramCredential(given["iterations"], given["salt"], given["storedKey"], given["serverKey"])
    return CredentialAlteration(user=given["user"], mechanism=given["mechanism"], credential=credential)
