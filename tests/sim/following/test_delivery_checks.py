"""Only the batch that an excused failure has hit may be late, repeated or missing."""

import pytest
from kio.schema.errors import ErrorCode

from tests.sim.following.checks import check_deliveries
from tests.sim.kafka import Part
from tests.sim.producer.deliveries import DISCONNECTED, Attempt, Copy, Delivery, Request

PART = Part("topic", 0)
OK, REJECTED = ErrorCode.none, ErrorCode.not_leader_or_follower


def attempts_of(name, number, errors):
    """Send a batch once for each outcome. Its copies have the values ``a0``, ``a1`` and so on."""
    delivery = Delivery(part=PART, number=number, values=(name,), is_delivered=errors[-1] is OK)
    for index, error in enumerate(errors):
        copy = Copy(delivery=delivery, values=(f"{name}{index}",), records=b"", identity=None, sequence=0)
        request = Request(connection=number + index, gateway="gateway", timeout_s=30.0)
        delivery.copies.append(copy)
        copy.attempts.append(Attempt(copy=copy, request=request, error=error))
        yield from copy.attempts


@pytest.mark.parametrize(
    ("errors", "log", "excused", "found"),
    [
        ([REJECTED, OK], "a1 b0", "", []),
        ([OK], "b0 a0", "", ["reordered"]),
        ([REJECTED, OK], "b0 a1", "", ["reordered"]),
        ([OK], "b0 a0", "b0", ["reordered"]),
        ([DISCONNECTED, OK], "a0 a1 b0", "", ["duplicated"]),
        ([DISCONNECTED, OK], "a0 b0 a1", "a0", []),
        ([DISCONNECTED], "b0", "", ["failed"]),
        ([DISCONNECTED], "b0", "a0", []),
        ([DISCONNECTED, OK], "b0", "a0", ["lost"]),
        ([REJECTED, OK], "a0 b0", "", ["written"]),
    ],
)
def test_anomalies_of_the_first_of_two_batches(errors, log, excused, found):
    attempts = [*attempts_of("a", 0, errors), *attempts_of("b", 1, [OK])]
    anomalies = check_deliveries(attempts, {PART: log.split()}, lambda attempt: attempt.copy.values[0] == excused)
    assert [each.split()[0] for each in anomalies] == found
