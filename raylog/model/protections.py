"""The protections of a cluster's listeners, which its bucket remembers so that no start drops one by omission."""

from collections.abc import Iterable
from dataclasses import dataclass
from enum import StrEnum
from typing import Final

from raylog.model.security import ListenerSecurity

RECORDED_AS: Final = "raylog.protections"
"""The entry of the metadata record ``retention_defaults_set`` that lists the protections. It is not a setting."""


class Protection(StrEnum):
    SASL = "sasl"
    CLIENT_CERTIFICATES = "client-certificates"
    TLS = "tls"


AUTHENTICATION: Final = frozenset({Protection.SASL, Protection.CLIENT_CERTIFICATES})


@dataclass(frozen=True, slots=True, kw_only=True)
class Protections:
    """What a cluster's configuration says about each protection."""

    present: frozenset[Protection] = frozenset()
    """Those that at least one listener has. Another listener can lack them only if the configuration names it."""
    waived: frozenset[Protection] = frozenset()
    """Those that the configuration explicitly does without."""


def present_in(listeners: Iterable[ListenerSecurity]) -> frozenset[Protection]:
    return frozenset(
        protection
        for each in listeners
        for protection, is_used in (
            (Protection.SASL, each.sasl),
            (Protection.CLIENT_CERTIFICATES, each.client_ca),
            (Protection.TLS, each.certificate),
        )
        if is_used
    )


def encode_protections(protections: Iterable[Protection]) -> str:
    return ",".join(sorted(protections))


def decode_protections(text: str) -> frozenset[Protection]:
    return frozenset(Protection(name) for name in text.split(",") if name)
