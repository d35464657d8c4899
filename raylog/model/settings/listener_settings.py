"""Parses and validates the listener settings (docs/guides/listeners.md).

A security setting that would have no effect is an error, because the operator would otherwise believe that a port is
protected when it is not.
"""

import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from ipaddress import IPv4Network, IPv6Network, ip_network
from itertools import combinations
from typing import Final

from raylog.model.config import ClusterConfig, HostPort
from raylog.model.errors import InvalidError
from raylog.model.protections import AUTHENTICATION, Protection, Protections, present_in
from raylog.model.security import KEYS_URL, OPEN, SCRAM_DIGESTS, ListenerSecurity
from raylog.model.settings import listener_keys as keys
from raylog.model.settings.listener_keys import ADVERTISED, CONTROLLER_NAMES, LISTENERS, PROTOCOL_MAP
from raylog.model.settings.listeners import NODE_PLACEHOLDER, WILDCARDS, Listener
from raylog.model.text.hosts import ip_version, java_host

_PROTOCOLS: Final = ("PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL")
_MECHANISMS: Final = (*SCRAM_DIGESTS, "PLAIN", "OAUTHBEARER")
_OF_TLS: Final = (keys.KEYSTORE, keys.KEYSTORE_TYPE, keys.KEY, keys.TRUSTSTORE, keys.TRUSTSTORE_TYPE, keys.CLIENT_AUTH)
_NAME: Final = re.compile(r"[\w.-]+", re.ASCII)
_ADDRESS: Final = re.compile(r"(?:\[([\w:.%-]*)\]|((?:[\w:.%-]|\{node\})*)):(\d{1,5})", re.ASCII)


def listeners_of(config: ClusterConfig) -> tuple[Listener, ...]:
    """Return a cluster's listeners. Raylog's own tools use the first one. Raises InvalidError if the listener or
    security settings are invalid."""
    security = config.security
    return named_listeners(config.broker, security) or (Listener.sole(HostPort.parse(config.listen), security),)


def protections_of(
    settings: Mapping[str, str], defaults: ListenerSecurity, waived: Iterable[Protection] = ()
) -> Protections:
    """Return the protections of a cluster with these broker settings and cluster-wide security settings.

    The ``listeners`` setting names each listener's protocol, and thereby waives what the protocols lack. It cannot
    waive all authentication, because Kafka's sample configuration and many others name a plaintext listener.
    """
    named = named_listeners(settings, defaults)
    present = present_in([each.security for each in named] or [defaults])
    explicit = set(waived)
    if named and present & AUTHENTICATION:
        explicit |= {Protection.SASL, Protection.TLS}
    if Protection.TLS in explicit - present or any(name.endswith(keys.CLIENT_AUTH) for name in settings):
        explicit.add(Protection.CLIENT_CERTIFICATES)
    if named:
        explicit.add(Protection.TLS)
    return Protections(present=present, waived=frozenset(explicit))


def bind_addresses(config: ClusterConfig) -> list[HostPort]:
    """Return the address to which each listener binds. This is much cheaper than ``listeners_of``, which also parses
    the security settings."""
    return list(_binds(config.broker).values()) if LISTENERS in config.broker else [HostPort.parse(config.listen)]


def node_security(config: ClusterConfig) -> ListenerSecurity:
    """Return the TLS settings for connections between nodes. They use the cluster-wide certificate, or else that of the
    first TLS listener. Without any certificate, they are not encrypted."""
    candidates = (config.security, *(listener.security for listener in listeners_of(config)))
    return next((security for security in candidates if security.certificate), OPEN)


def named_listeners(settings: Mapping[str, str], defaults: ListenerSecurity = OPEN) -> tuple[Listener, ...]:
    """Return the listeners that the broker settings declare, if any. Raises InvalidError if the listener settings are
    invalid.

    ``defaults`` holds the cluster-wide security settings, such as ``--tls-certificate``.
    """
    if LISTENERS not in settings:
        if orphan := next(filter(keys.is_listener_setting, settings), None):
            raise InvalidError(f"{orphan} has no effect without {LISTENERS}: set that too, as in PLAINTEXT://:9092.")
        return ()
    binds, advertised = _binds(settings), _endpoints(settings, ADVERTISED)
    if unknown := sorted(advertised.keys() - binds.keys()):
        raise InvalidError(f"{ADVERTISED} names {unknown[0]}, which is not in {LISTENERS}: add it there, or remove it.")
    _check_ipv6_wildcards(binds, advertised)
    _check_prefixes(settings, [*binds, *_ignored(settings)])
    protocols = _protocols(settings.get(PROTOCOL_MAP, ""))
    first_port = next(iter(binds.values())).port
    listeners = []
    for name, bind in binds.items():
        own = _OwnSettings(name, settings)
        is_load_balanced = own.choice(keys.BALANCER, "true", "false") == "true"
        listener = Listener(
            name=name,
            bind=bind,
            advertised=_advertised(own, bind, advertised.get(name), is_load_balanced=is_load_balanced),
            first_port=first_port,
            security=_security(own, protocols.get(name, name), defaults),
            is_load_balanced=is_load_balanced,
            zone_addresses=_zone_addresses(own, is_load_balanced=is_load_balanced),
            proxy_sources=tuple(_network(own, text) for text in _items(own.get(keys.PROXY_SOURCES))),
        )
        listeners.append(listener)
    _check_defaults_apply(defaults, [listener.security for listener in listeners])
    return tuple(listeners)


@dataclass(frozen=True, slots=True)
class _OwnSettings:
    """Reads one listener's broker settings, whose names begin with ``listener.name.<listener>.``."""

    listener: str
    settings: Mapping[str, str]

    def name(self, suffix: str) -> str:
        return keys.prefixed(self.listener, suffix)

    def get(self, suffix: str) -> str:
        return self.settings.get(self.name(suffix), "").strip()

    def choice(self, suffix: str, *allowed: str) -> str:
        """Return the value of the listener's setting ``suffix`` in lower case, or an empty string if it is not set.
        Raises InvalidError if the value is not in ``allowed``."""
        value = self.get(suffix)
        if self.name(suffix) in self.settings and value.lower() not in allowed:
            raise self.error(suffix, f"is {value!r}: set it to {' or '.join(allowed)}")
        return value.lower()

    def error(self, suffix: str, text: str) -> InvalidError:
        return InvalidError(f"{self.name(suffix)} {text}.")


def _items(text: str) -> list[str]:
    return [item.strip() for item in text.split(",") if item.strip()]


def _address(text: str) -> HostPort | None:
    """Parse ``host:port``, or return None if the text is invalid. As in Kafka, the host may be empty, and the brackets
    around an IPv6 address are optional."""
    found = _ADDRESS.fullmatch(text)
    if found is None or not 0 < int(found[3]) <= 65535:
        return None
    host = found[1] or found[2] or ""
    if ":" in host and ip_version(host) is None:
        return None
    wildcard = next((one for one in WILDCARDS if java_host(one) == java_host(host)), None)
    return HostPort(host=wildcard or host, port=int(found[3]))


def _is_one_host(address: HostPort) -> bool:
    return address.host not in ("", *WILDCARDS) and NODE_PLACEHOLDER not in address.host


def _ignored(settings: Mapping[str, str]) -> list[str]:
    return _items(settings.get(CONTROLLER_NAMES, "").upper())


def _endpoints(settings: Mapping[str, str], setting: str) -> dict[str, HostPort]:
    """Parse ``listeners`` or ``advertised.listeners``, leaving out controller listeners."""
    endpoints: dict[str, HostPort] = {}
    for item in _items(settings.get(setting, "")):
        name, _, rest = item.partition("://")
        address = _address(rest)
        if address is None or not _NAME.fullmatch(name):
            raise InvalidError(
                f"{setting} has the invalid entry {item!r}: write it as NAME://HOST:PORT, with a port from 1 to 65535."
            )
        if name.upper() in endpoints:
            raise InvalidError(f"{setting} names {name.upper()} twice: give each listener its own name.")
        endpoints[name.upper()] = address
    return {name: address for name, address in endpoints.items() if name not in _ignored(settings)}


def _binds(settings: Mapping[str, str]) -> dict[str, HostPort]:
    given = _endpoints(settings, LISTENERS)
    binds = {name: replace(bind, host=bind.host or WILDCARDS[0]) for name, bind in given.items()}
    if not binds:
        raise InvalidError(f"{LISTENERS} has no listener for clients: add one, such as PLAINTEXT://:9092.")
    if any(NODE_PLACEHOLDER in bind.host for bind in binds.values()):
        raise InvalidError(f"{LISTENERS} cannot contain {NODE_PLACEHOLDER}: use it only in {ADVERTISED}.")
    for one, other in combinations(binds.values(), 2):
        if one.port == other.port and {ip_version(one.host), ip_version(other.host)} != {4, 6}:  # KIP-797
            raise InvalidError(
                f"{LISTENERS} uses port {one.port} twice: give each listener its own port, or bind one to an IPv4 "
                "address and the other to an IPv6 address."
            )
    return binds


def _check_ipv6_wildcards(binds: Mapping[str, HostPort], advertised: Mapping[str, HostPort]) -> None:
    """Raise InvalidError if a listener on ``[::]`` shares its port, and would be reached at the node's own address.
    That address is normally IPv4, so it would lead to the other listener."""
    ports = [bind.port for bind in binds.values()]
    for place, (name, bind) in enumerate(binds.items()):
        if bind.host != "::" or ports.count(bind.port) == 1:
            continue
        if place == 0:
            raise InvalidError(
                f"{LISTENERS} begins with {name}, which accepts only IPv6 because it shares its port: put the IPv4 "
                "listener first, because Raylog's own tools connect to the first one."
            )
        if name not in advertised or not advertised[name].host:
            raise InvalidError(
                f"{name} accepts only IPv6 because it shares its port in {LISTENERS}: give it an IPv6 address or a "
                f"host name in {ADVERTISED}."
            )


def _check_prefixes(settings: Mapping[str, str], listeners: Sequence[str]) -> None:
    known = [name.lower() for name in listeners]
    for name in settings:
        if (parts := keys.split_prefixed(name)) and parts[0] not in known:
            raise InvalidError(f"{name} matches no listener: replace '{parts[0]}' with {' or '.join(known)}.")


def _protocols(text: str) -> dict[str, str]:
    protocols: dict[str, str] = {}
    for item in _items(text):
        name, _, protocol = (part.strip() for part in item.upper().partition(":"))
        if protocol not in _PROTOCOLS:
            raise InvalidError(
                f"{PROTOCOL_MAP} has the invalid entry {item!r}: write it as NAME:PROTOCOL, with one of "
                f"{', '.join(_PROTOCOLS)}."
            )
        if protocols.setdefault(name, protocol) != protocol:
            raise InvalidError(f"{PROTOCOL_MAP} gives {name} two protocols: remove one.")
    return protocols


def _advertised(own: _OwnSettings, bind: HostPort, given: HostPort | None, *, is_load_balanced: bool) -> HostPort:
    if is_load_balanced and not (given and _is_one_host(given)):
        raise own.error(
            keys.BALANCER, f"needs the load balancer's address: put {own.listener}://HOST:PORT in {ADVERTISED}"
        )
    if given and given.host in WILDCARDS:
        raise InvalidError(
            f"{ADVERTISED} gives {own.listener} the host {given.host}, which clients cannot connect to: name a "
            "reachable host, or leave it empty for each node's own address."
        )
    if given and given.host:
        return given
    return HostPort(host="" if bind.host in WILDCARDS else bind.host, port=(given or bind).port)


def _zone_addresses(own: _OwnSettings, *, is_load_balanced: bool) -> dict[str, HostPort]:
    addresses: dict[str, HostPort] = {}
    for item in _items(own.get(keys.BALANCER_ZONES)):
        zone, _, rest = (part.strip() for part in item.partition("="))
        address = _address(rest)
        if not zone or address is None or not _is_one_host(address):
            raise own.error(keys.BALANCER_ZONES, f"has the invalid entry {item!r}: write it as ZONE=HOST:PORT")
        if zone in addresses:
            raise own.error(keys.BALANCER_ZONES, f"names the zone {zone} twice: give each zone one address")
        addresses[zone] = address
    if addresses and not is_load_balanced:
        raise own.error(keys.BALANCER_ZONES, f"has no effect on its own: set {own.name(keys.BALANCER)} to true")
    return addresses


def _network(own: _OwnSettings, text: str) -> IPv4Network | IPv6Network:
    try:
        return ip_network(text, strict=False)
    except ValueError:
        raise own.error(
            keys.PROXY_SOURCES, f"has the invalid entry {text!r}: write an IP address or a network, such as 10.0.0.0/24"
        ) from None


def _security(own: _OwnSettings, protocol: str, defaults: ListenerSecurity) -> ListenerSecurity:
    if protocol not in _PROTOCOLS:
        raise InvalidError(
            f"{PROTOCOL_MAP} has no protocol for the listener {own.listener}: add {own.listener}:PROTOCOL, with one of "
            f"{', '.join(_PROTOCOLS)}."
        )
    has_tls, has_sasl = protocol.endswith("SSL"), protocol.startswith("SASL")
    for suffix, applies in {**dict.fromkeys(_OF_TLS, has_tls), keys.MECHANISMS: has_sasl}.items():
        if own.get(suffix) and not applies:
            raise own.error(suffix, f"has no effect on a {protocol} listener: remove it, or change {PROTOCOL_MAP}")
    security = _tls(own, defaults) if has_tls else OPEN
    if not has_sasl:
        return security
    return replace(
        security,
        sasl=True,
        plain_without_tls=defaults.plain_without_tls,
        tokens=defaults.tokens,
        session_ms_max=defaults.session_ms_max,
        mechanisms=_mechanisms(own, defaults, has_tls=has_tls),
    )


def _tls(own: _OwnSettings, defaults: ListenerSecurity) -> ListenerSecurity:
    for suffix in (keys.KEYSTORE_TYPE, keys.TRUSTSTORE_TYPE):
        if own.get(suffix).upper() not in ("", "PEM"):
            raise own.error(suffix, f"is {own.get(suffix)!r}, which Raylog cannot read: convert the store to PEM")
    certificate, key = own.get(keys.KEYSTORE), own.get(keys.KEY)
    if not certificate:
        certificate, key = defaults.certificate, key or defaults.key
    if not certificate:
        raise own.error(keys.KEYSTORE, "is missing for a TLS listener: set it to a PEM file, or add --tls-certificate")
    client_ca = own.get(keys.TRUSTSTORE) or defaults.client_ca
    client_auth = own.choice(keys.CLIENT_AUTH, "required", "requested", "none")
    if client_ca and not client_auth and not defaults.client_ca:
        raise own.error(keys.TRUSTSTORE, f"has no effect on its own: set {own.name(keys.CLIENT_AUTH)} to required")
    if client_auth in ("required", "requested") and not client_ca:
        raise own.error(keys.CLIENT_AUTH, f"needs certificate authorities: set {own.name(keys.TRUSTSTORE)}")
    return ListenerSecurity(
        certificate=certificate,
        key=key,
        client_ca="" if client_auth == "none" else client_ca,
        is_client_certificate_optional=client_auth == "requested",
    )


def _mechanisms(own: _OwnSettings, defaults: ListenerSecurity, *, has_tls: bool) -> tuple[str, ...]:
    mechanisms = tuple(_items(own.get(keys.MECHANISMS).upper()))
    if not mechanisms and own.name(keys.MECHANISMS) in own.settings:
        raise own.error(keys.MECHANISMS, f"is empty: choose from {', '.join(_MECHANISMS)}")
    for name in mechanisms:
        if name not in _MECHANISMS:
            raise own.error(keys.MECHANISMS, f"has the unsupported {name!r}: choose from {', '.join(_MECHANISMS)}")
        if name == "OAUTHBEARER" and defaults.tokens is None:
            raise own.error(keys.MECHANISMS, f"has {name}, which needs an identity provider: set {KEYS_URL}")
        if name not in SCRAM_DIGESTS and not (has_tls or defaults.plain_without_tls):
            raise own.error(
                keys.MECHANISMS,
                f"has {name}, which would send credentials unencrypted: use SASL_SSL, or set "
                "sasl_plain_without_tls = true",
            )
    return mechanisms


def _check_defaults_apply(defaults: ListenerSecurity, listeners: Sequence[ListenerSecurity]) -> None:
    """Raise InvalidError if ``--sasl``, ``--tls-certificate`` or ``--tls-client-ca`` is set, but no listener uses SASL,
    TLS or client certificates respectively."""
    for flag, attribute, remedy in (
        ("--sasl", "sasl", f"map one to SASL_SSL or SASL_PLAINTEXT in {PROTOCOL_MAP}"),
        ("--tls-certificate", "certificate", f"map one to SSL or SASL_SSL in {PROTOCOL_MAP}"),
        ("--tls-client-ca", "client_ca", f"set {keys.CLIENT_AUTH} to required for a TLS listener"),
    ):
        if getattr(defaults, attribute) and not any(getattr(security, attribute) for security in listeners):
            raise InvalidError(f"{flag} applies to none of the {LISTENERS}: {remedy}, or leave out {flag}.")
