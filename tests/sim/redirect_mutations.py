"""Mutations of the guards that make redirects harmless (docs/design/redirects.md)."""

import math
from collections.abc import Iterator
from unittest.mock import patch

from raylog.gateway.producers.sender import ProduceSender
from raylog.gateway.redirects.quiet_close import QuietClose
from tests.sim.detection.mutation import mutation


@mutation(anomaly="^reordered by a switch:", directed="redirects")
def a_new_broker_waits_for_the_previous_one() -> Iterator[None]:
    """A gateway reports a connection as drained while its stray batches are in flight."""
    with patch.object(ProduceSender, "oldest_request", lambda *_: math.inf):
        yield


@mutation(anomaly="^failed by a redirect:", directed="redirects")
def a_redirect_closes_only_a_quiet_connection() -> Iterator[None]:
    with patch.object(QuietClose, "start", lambda self, **_: self._connection.finish()):
        yield
