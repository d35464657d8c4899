"""Log messages about clients. They are rate-limited, because clients could otherwise flood the log."""

from collections.abc import Set
from dataclasses import asdict
from typing import Final

from kio.schema.errors import ErrorCode

from raylog.gateway.registry import Api
from raylog.model.runtime.clock import Clock
from raylog.model.runtime.logs import LineLimit, RoleLogger, fields
from raylog.protocol.wire import RequestHead

_ERROR_LINES: Final = 100
"""The maximum number of error responses logged in ten seconds. The limit is high so that an operator can find each
client's error by its correlation id."""


class ClientLog:
    """Writes one gateway's log messages about clients. ``client`` is always the remote address of the connection."""

    def __init__(self, log: RoleLogger, clock: Clock) -> None:
        self._log = log
        self._refusals = LineLimit(clock)
        self._errors = LineLimit(clock, lines=_ERROR_LINES)

    def refused(self, client: str, message: str, head: RequestHead | None = None, **values: object) -> None:
        """Log that the gateway is closing a connection, or rejecting a request, because of the client's behaviour."""
        if self._refusals.allows():
            self._info(self._refusals, client, message, head, values)

    def error_response(self, client: str, api: Api, head: RequestHead, codes: Set[ErrorCode]) -> None:
        """Log the error codes of a response, so that a client's error can be found by its correlation id."""
        if self._errors.allows():
            names = ",".join(sorted(code.name.upper() for code in codes))
            self._info(self._errors, client, f"{api.name} returned an error", head, {"errors": names})

    def failed(self, client: str, api: Api, head: RequestHead, error: BaseException) -> None:
        """Log that a request failed because of an internal error in the gateway."""
        self._log.error(
            "a request failed; closing its connection",
            exc_info=error,
            extra=fields(
                client=client,
                client_id=head.client_id,
                api=api.name,
                api_version=head.api_version,
                correlation_id=head.correlation_id,
            ),
        )

    def _info(
        self, limit: LineLimit, client: str, message: str, head: RequestHead | None, values: dict[str, object]
    ) -> None:
        asked = {} if head is None else asdict(head)
        asked.pop("body_start", None)
        suppressed = limit.take_suppressed()
        if suppressed:
            values["suppressed"] = suppressed
        self._log.info(message, extra=fields(client=client, **asked, **values))
