"""Mutations that skip an ACL check."""

from collections.abc import Iterator
from typing import Any
from unittest.mock import patch

from raylog.gateway.access.authorization import authorize
from raylog.gateway.access.rules import PerItemRule
from raylog.gateway.clients import late_requests
from raylog.gateway.clients.connection import ClientConnection
from tests.sim.detection.mutation import mutation


@mutation(anomaly=r"a denied principal deleted the topic")
def unknown_topic_ids_are_refused() -> Iterator[None]:
    """A topic id that the gateway does not know passes the ACL check."""
    original = PerItemRule.may

    def may(self: PerItemRule, context: Any, item: Any) -> bool:
        return self.need(context, item) is None or original(self, context, item)

    with patch.object(PerItemRule, "may", may):
        yield


@mutation(anomaly=r"a denied principal was served .* on a connection older than the ACLs")
def acls_apply_to_open_connections() -> Iterator[None]:
    """A connection decides once, when it opens, whether to authorize its requests."""
    original = ClientConnection.connection_opened

    def opened(self: Any) -> None:
        self.had_acls = self._services.has_acls
        original(self)

    def dispatch(api: Any, context: Any, request: Any) -> Any:
        return authorize(api, context, request) if context.client.had_acls else api.handler(context, request)

    with (
        patch.object(ClientConnection, "connection_opened", opened),
        patch.object(late_requests, "authorize", dispatch),
    ):
        yield
