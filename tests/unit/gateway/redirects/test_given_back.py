"""Without the controller, a batch that a cut has given back does not wait for the previous broker a second time."""

from types import SimpleNamespace
from unittest.mock import MagicMock

import pytest

from raylog.gateway.redirects import ordered_connection
from raylog.gateway.redirects.order import HEAD_START_S, Effects, GatewayOrder
from raylog.gateway.redirects.ordered_connection import OrderedConnection

PARTITION = ("events", 0)
LOST_S, RESENT_S = 13, 14


@pytest.mark.parametrize(
    ("meanwhile", "turn_s"),
    [("nothing", LOST_S), ("another broker writes", RESENT_S), ("the partition moves", RESENT_S)],
)
def test_a_resent_batch_keeps_its_turn_unless_other_batches_may_precede_it(monkeypatch, meanwhile, turn_s):
    gateway, shared, changes = GatewayOrder("own", "node", ("host", 1), 0), MagicMock(), [SimpleNamespace(at_s=-60)]
    order = shared.switches.open.return_value = gateway.open(("host", "app"), 0)
    shared.switches.hold, shared.switches.lost_s = gateway.hold, LOST_S
    monkeypatch.setattr(ordered_connection, "ignores_partner_changes", lambda _: False)
    connection = OrderedConnection(shared, order.client, MagicMock(has_unread=False), MagicMock(), str, bool)
    connection.is_strict, connection.sender = True, MagicMock()
    connection._changes, connection._is_stray, connection._earlier_move = lambda _: changes, lambda _: False, len
    batch = MagicMock(index=0, delivery=SimpleNamespace(timeout_ms=30_000))

    connection.hold("events", batch, 0, 0)
    connection.apply(gateway.cut(order))
    order.resume()
    if meanwhile == "another broker writes":
        connection.apply(Effects(drained=[PARTITION]))
    elif meanwhile == "the partition moves":
        changes.append(SimpleNamespace(at_s=0.5))
    connection.hold("events", batch, RESENT_S, 0)

    for now_s, is_held in ((turn_s + HEAD_START_S - 0.1, True), (turn_s + HEAD_START_S, False)):
        connection.apply(gateway.advance(order, connection.sample(now_s), now_s))
        assert bool(order.holds) == is_held
