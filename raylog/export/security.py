"""Decides how the exported broker listens, authenticates and authorises, so that it admits no client that the cluster
refused. It does no I/O.

A secured broker must authenticate to itself and to its controller. It does so on two more listeners on the
loopback interface, as a super user with a generated name and password.
"""

import secrets
from collections.abc import Iterator, Mapping
from typing import Final

from raylog.controller.metadata.state import MetadataState
from raylog.model.protections import Protection
from raylog.model.security import SCRAM_MECHANISMS
from raylog.model.settings.broker_config_keys import SUPER_USERS

_AUTHORIZER: Final = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
_MODULES: Final = "org.apache.kafka.common.security"
_ALLOWS_EVERYONE: Final = "allow.everyone.if.no.acl.found"
_OWN_LISTENERS: Final = {"CONTROLLER": 9093, "BROKER": 9094}
CONTROLLER_ADDRESS: Final = f"localhost:{_OWN_LISTENERS['CONTROLLER']}"


def security_properties(metadata: MetadataState, settings: Mapping[str, str]) -> dict[str, str]:
    """Return the listener and security settings for ``server.properties``. ``settings`` are its other settings."""
    clients = ("SASL_" if metadata.requires_authentication else "") + ("SSL" if _has_tls(metadata) else "PLAINTEXT")
    if clients == "PLAINTEXT" and not _enforces_acls(metadata, settings):
        return {"listeners": f"PLAINTEXT://:9092,CONTROLLER://{CONTROLLER_ADDRESS}"}
    user, password = f"broker-{secrets.token_hex(8)}", secrets.token_urlsafe(32)
    values = {
        "listeners": ",".join([f"{clients}://:9092", *(f"{n}://localhost:{at}" for n, at in _OWN_LISTENERS.items())]),
        "listener.security.protocol.map": f"{clients}:{clients},CONTROLLER:SASL_PLAINTEXT,BROKER:SASL_PLAINTEXT",
        "inter.broker.listener.name": "BROKER",
        "sasl.enabled.mechanisms": "PLAIN",
        "sasl.mechanism.controller.protocol": "PLAIN",
        "sasl.mechanism.inter.broker.protocol": "PLAIN",
    }
    if _enforces_acls(metadata, settings):
        values["authorizer.class.name"] = _AUTHORIZER
        values[SUPER_USERS] = ";".join(filter(None, [settings.get(SUPER_USERS), f"User:{user}"]))
    for name in _OWN_LISTENERS:
        values[f"listener.name.{name.lower()}.plain.sasl.jaas.config"] = (
            f'{_MODULES}.plain.PlainLoginModule required username="{user}" password="{password}" '
            f'user_{user}="{password}";'
        )
    if metadata.requires_authentication:
        prefix, mechanisms = f"listener.name.{clients.lower()}", SCRAM_MECHANISMS.values()
        values[f"{prefix}.sasl.enabled.mechanisms"] = ",".join(mechanisms)
        for name in mechanisms:
            values[f"{prefix}.{name.lower()}.sasl.jaas.config"] = f"{_MODULES}.scram.ScramLoginModule required;"
    return values


def security_notes(metadata: MetadataState, settings: Mapping[str, str]) -> Iterator[str]:
    """Yield what the operator must know about the exported broker's security."""
    if metadata.requires_authentication:
        yield (
            "Kafka will require SCRAM authentication and enforce the ACLs. If clients authenticate with PLAIN, "
            "certificates or tokens, configure those in server.properties."
        )
        if not settings.get(SUPER_USERS):
            yield f"No super user is known, except the broker's own: add yours to {SUPER_USERS} in server.properties."
    if _has_tls(metadata):
        yield "Kafka will require TLS: add the broker's certificate to server.properties (ssl.keystore.location)."
    if _enforces_acls(metadata, settings) and any("/" in acl.host for acl in metadata.acls):
        yield "Some ACLs allow or deny whole networks. They need Kafka 4.4, because older versions ignore them."


def _has_tls(metadata: MetadataState) -> bool:
    return Protection.TLS in (metadata.protections or ())


def _enforces_acls(metadata: MetadataState, settings: Mapping[str, str]) -> bool:
    return metadata.requires_authentication or settings.get(_ALLOWS_EVERYONE, "").strip().lower() == "true"
