"""Derives the schema registry's address and security from those of a Kafka listener."""

from raylog.model.config import ClusterConfig, HostPort
from raylog.model.errors import InvalidError
from raylog.model.runtime.extras import require_extra
from raylog.model.settings.listener_settings import listeners_of
from raylog.model.settings.listeners import Listener
from raylog.model.text.hosts import is_loopback


def registry_listener(config: ClusterConfig) -> Listener:
    """Return the Kafka listener from which the schema registry takes its host, TLS and authentication settings.

    The ``registry_listener`` setting names it, and defaults to the first listener. Raises InvalidError if the name is
    unknown or the listener settings are invalid.
    """
    listeners = listeners_of(config)
    for listener in listeners:
        if config.registry_listener.upper() in ("", listener.name):
            return listener
    names = ", ".join(listener.name for listener in listeners)
    raise InvalidError(
        f"registry_listener names the unknown listener '{config.registry_listener}': use one of {names}."
    )


def registry_address(config: ClusterConfig, node_port: int) -> HostPort:
    """Return the address to which the schema registry binds on one node.

    ``node_port`` is the port of the node's first Kafka listener. It may differ from the configured port, as when nodes
    share a machine. The registry's port is then shifted by the same amount.
    """
    listener = registry_listener(config)
    return HostPort(host=listener.bind.host, port=config.registry_port + node_port - listener.first_port)


def check_registry(config: ClusterConfig) -> None:
    """Raise InvalidError if the schema registry is enabled but cannot run: packages are missing, its port or listener
    is invalid, or clients would send passwords unencrypted."""
    if not config.registry:
        return
    require_extra("registry", "The schema registry")
    if not 0 < config.registry_port <= 65535 or config.registry_port in (one.bind.port for one in listeners_of(config)):
        raise InvalidError(f"The registry cannot use port {config.registry_port}: choose another --registry-port.")
    listener = registry_listener(config)
    security = listener.security
    if security.sasl and not (security.certificate or security.plain_without_tls or is_loopback(listener.bind.host)):
        raise InvalidError(
            "The registry's clients would send their passwords unencrypted: enable TLS on its listener or, behind a "
            "proxy that terminates TLS, set sasl_plain_without_tls = true."
        )
