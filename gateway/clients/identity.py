"""Establishes who a connection's client is: its address, its zone and its user.

It also refuses clients, because the log and the audit log identify them.
"""

from typing import Final

from raylog.gateway.authentication.mechanisms import SaslAuthenticator
from raylog.gateway.authentication.tls import certificate_user
from raylog.gateway.broker.connection_zone import ConnectionZone
from raylog.gateway.clients.backpressure import RegulatedConnection
from raylog.gateway.clients.shared import SharedByClients
from raylog.gateway.leaders.zone_traffic import Link
from raylog.model.client_zones import Evidence
from raylog.model.config import HostPort
from raylog.model.schemas_topic import REGISTRY_USER
from raylog.model.security import ANONYMOUS, principal_mapping
from raylog.model.settings.listeners import Listener
from raylog.model.text.hosts import java_host
from raylog.protocol.transport.turns import Turns
from raylog.protocol.wire import RequestHead

_LOGIN_BYTES_MAX: Final = 512 * 1024
"""The maximum request size before authentication, as in Kafka (sasl.server.max.receive.size)."""


class IdentifiedConnection(RegulatedConnection):
    """A connection that knows its client. The subclass ``ClientConnection`` serves the requests."""

    def __init__(self, shared: SharedByClients, listener: Listener, turns: Turns, client: HostPort | None) -> None:
        super().__init__(shared, listener, turns)
        services = shared.services
        self.listener = listener
        self.host, self.port = ("", -1) if client is None else (java_host(client.host), client.port)
        self.user = REGISTRY_USER if listener.is_registry else ANONYMOUS
        self.zone: ConnectionZone | None = None
        self._services = services
        self._routes = services.leaders.routes
        self._client_id: str | None = None
        """None until the first request. It is the same in all requests of a connection."""
        self._is_zone_counted = False

    # Address and zone

    @property
    def peer_name(self) -> str:
        return str(HostPort(host=self.host, port=self.port)) if self.host else super().peer_name

    def update_zone(self) -> None:
        """Look up the client's zone again, and attribute the connection's bytes to it in the traffic statistics.

        This is called repeatedly, because the zone may become known at any time.
        """
        if self._client_id is None or self.login is not None or self.listener.is_unix_socket:
            return
        services, routes = self._services, self._routes.index
        if self.zone is None and routes.has_zones:
            self.zone = ConnectionZone(self.host, self._client_id, services.client_zones, services.leaders, self._clock)
        if self.zone is None:
            location = services.client_zones.known(self.host, self._client_id)
        else:
            location = self.zone.location()
            if self._pipeline is not None:
                self.zone.topic = self._pipeline.topic
            self.zone.tally(location)
        zone, evidence = location
        if not self._is_zone_counted and evidence > Evidence.FIRST_BROKER and zone and zone in routes.zone_sizes:
            self._is_zone_counted = True
            self._shared.zones.count(self, Link.CLIENT, zone)

    # Authentication

    @property
    def login(self) -> SaslAuthenticator | None:
        return self._gate.login

    def reauthenticate(self) -> SaslAuthenticator | None:
        return self._gate.renew()

    def authentication_failed(self, reason: str) -> None:
        self._note_failed_login(reason)
        self.finish()

    def refuse(self, reason: str, message: str, head: RequestHead | None = None) -> None:
        """Close the connection because of a client's error or a limit. Buffered responses are still sent.

        ``message`` is logged, and ``reason`` is the label in the metric of refused connections. The reason "login" also
        records an authentication failure in the audit log.
        """
        self._shared.metrics.refused.labels(reason).inc()
        self._shared.log.refused(self.peer_name, message, head)
        if reason == "login":
            self._services.audit.authentication_failed(self, self._client_id or "", message)
        self.close()

    def _identify(self) -> None:
        """Set up a new connection's authentication: require SASL if the listener uses it, or else take the user from
        any client certificate.

        Raises InvalidError if no rule maps the certificate to a user.
        """
        security = self.listener.security
        if security.sasl:
            self._gate.shut(is_encrypted=self.is_encrypted or self.listener.is_unix_socket)
            self.limit_frames(_LOGIN_BYTES_MAX)
        elif security.client_ca and self._transport is not None:
            certificate = self._transport.get_extra_info("ssl_object").getpeercert(binary_form=True)
            mapping = principal_mapping(self._routes.index.config.ssl_principal_mapping_rules)
            self.user = ANONYMOUS if certificate is None else certificate_user(certificate, mapping)

    def _note_failed_login(self, reason: str) -> None:
        self._shared.metrics.refused.labels("login").inc()
        self._shared.log.refused(self.peer_name, "client authentication failed", reason=reason)
        self._services.audit.authentication_failed(self, self._client_id or "", reason)
