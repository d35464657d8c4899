"""Defines the broker settings that configure listeners. Only the configuration file can set them."""

import re
from dataclasses import replace
from typing import Final

from raylog.model.settings.config_key import ConfigKey, ConfigType, Effect, setting, table

LISTENERS: Final = "listeners"
ADVERTISED: Final = "advertised.listeners"
PROTOCOL_MAP: Final = "listener.security.protocol.map"
CONTROLLER_NAMES: Final = "controller.listener.names"

KEYSTORE: Final = "ssl.keystore.location"
KEYSTORE_TYPE: Final = "ssl.keystore.type"
KEY: Final = "raylog.ssl.key.location"
TRUSTSTORE: Final = "ssl.truststore.location"
TRUSTSTORE_TYPE: Final = "ssl.truststore.type"
CLIENT_AUTH: Final = "ssl.client.auth"
MECHANISMS: Final = "sasl.enabled.mechanisms"
BALANCER: Final = "raylog.load.balancer"
BALANCER_ZONES: Final = "raylog.load.balancer.zones"
PROXY_SOURCES: Final = "raylog.proxy.sources"
FILES: Final = (KEYSTORE, KEY, TRUSTSTORE)


def _static(name: str, doc: str, default: str | None = None, effect: Effect = Effect.ACTS) -> ConfigKey:
    return setting(name, ConfigType.STRING, default, doc, effect, dynamic=False, at_start=True)


LISTENER_CONFIGS: Final = (
    _static(LISTENERS, "The addresses on which every node listens, as in INSIDE://:9092,OUTSIDE://:9094.", ""),
    _static(ADVERTISED, "The address that each listener's clients connect to. An empty host is the node's own.", ""),
    _static(PROTOCOL_MAP, "The security protocol of each listener, as in INSIDE:PLAINTEXT,OUTSIDE:SASL_SSL."),
    replace(
        _static(CONTROLLER_NAMES, "The listeners to ignore, because Raylog's controller has no Kafka endpoint."),
        type=ConfigType.LIST,
    ),
    _static("inter.broker.listener.name", "nodes use their own ports to reach each other.", effect=Effect.MEANINGLESS),
)
_OF_ONE_LISTENER: Final = table(
    _static(KEYSTORE, "The PEM file with the listener's certificate chain."),
    _static(KEYSTORE_TYPE, "The format of the key store, which must be PEM."),
    _static(KEY, "The PEM file with the private key, unless the key is in the certificate's file."),
    _static(TRUSTSTORE, "The PEM file with the authorities that sign client certificates."),
    _static(TRUSTSTORE_TYPE, "The format of the trust store, which must be PEM."),
    _static(CLIENT_AUTH, "Whether clients present a certificate: required, requested or none."),
    _static(MECHANISMS, "The SASL mechanisms that the listener offers."),
    _static(BALANCER, "Whether the advertised address is a TCP load balancer in front of all nodes."),
    _static(BALANCER_ZONES, "The load balancer of each zone, as in eu-1a=a.example.com:9094."),
    _static(PROXY_SOURCES, "The networks whose connections begin with a PROXY protocol header."),
)
_PREFIXED: Final = re.compile(rf"listener\.name\.(.+?)\.({'|'.join(map(re.escape, _OF_ONE_LISTENER))})")


def prefixed(listener: str, suffix: str) -> str:
    """Return the full name of a per-listener setting: ``listener.name.<listener>.<suffix>``."""
    return f"listener.name.{listener.lower()}.{suffix}"


def split_prefixed(name: str) -> tuple[str, str] | None:
    """Split ``listener.name.<listener>.<suffix>`` into (listener, suffix). Return None if the name has another form, or
    if the suffix is not one of Raylog's per-listener settings."""
    found = _PREFIXED.fullmatch(name)
    return (found[1], found[2]) if found else None


def find_prefixed(name: str) -> ConfigKey | None:
    """Return the definition of a per-listener setting, such as ``listener.name.outside.ssl.client.auth``. Return None
    if the name is not one of Raylog's per-listener settings."""
    parts = split_prefixed(name)
    return None if parts is None else replace(_OF_ONE_LISTENER[parts[1]], name=name)


def is_listener_setting(name: str) -> bool:
    """Return whether the setting affects which ports are open, how they are secured or how they are advertised."""
    return name in (LISTENERS, ADVERTISED, PROTOCOL_MAP, CONTROLLER_NAMES) or split_prefixed(name) is not None
