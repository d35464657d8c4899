"""Guards against faulty producers."""

from collections.abc import Iterator
from unittest.mock import patch

from raylog.gateway.handlers.common import produce_intake
from tests.harness.damaged_batches import unvalidated
from tests.sim.detection.mutation import mutation


@mutation(anomaly="^malformed batch")
def records_are_validated() -> Iterator[None]:
    """A gateway checks only the header and the checksum of a small batch."""
    with patch.object(produce_intake, "validate_records", unvalidated):
        yield
