"""The order of a producer's batches, in every interleaving."""

import pytest

from raylog.partition import produce_order
from raylog.partition.produce_order import AppendOrder, SendOrder
from raylog.protocol.internal.writes import Row
from tests.models import batch_tables
from tests.models.batch_tables import TableChannel, TableWorld
from tests.models.explore import explore
from tests.models.produce_order import ProduceOrderModel

pytestmark = pytest.mark.long

long = pytest.mark.long
PLAIN = {"batches": 2, "faults": 1}
NEW = {**PLAIN, "first_sequence": 0}
TABLES = {**PLAIN, "world": TableWorld}


@pytest.mark.parametrize(
    "bounds",
    [
        PLAIN,
        NEW,
        pytest.param(TABLES, id="tables"),
        pytest.param({**PLAIN, "batches": 3}, marks=long),
        pytest.param({**PLAIN, "faults": 2}, marks=long),
        pytest.param({**NEW, "first_sequence": 5}, marks=long),
        pytest.param({**NEW, "connections": 2}, marks=long),
    ],
    ids=str,
)
def test_batches_reach_the_log_once_and_in_order(bounds):
    found = explore(ProduceOrderModel(**bounds))
    assert found.broken_rule is None, found


@pytest.mark.parametrize("faults", [1, pytest.param(2, marks=long)])
def test_a_client_with_a_single_connection_needs_no_proof_by_retry(monkeypatch, faults):
    monkeypatch.setattr(AppendOrder, "admit_unknown", lambda *_: True)
    found = explore(ProduceOrderModel(**{**NEW, "faults": faults}))
    assert found.broken_rule is None, found


@pytest.mark.parametrize(
    ("owner", "guard", "result", "bounds", "rule"),
    [
        (SendOrder, "_is_in_other_chain", False, PLAIN, "in order"),
        (SendOrder, "_overtakes_retry", False, PLAIN, "in order"),
        (AppendOrder, "follows_rejection", False, PLAIN, "in order"),
        (AppendOrder, "follows_rejection", False, TABLES, "in order"),
        (TableChannel, "has_left", False, TABLES, "each batch once"),
        (AppendOrder, "admit_unknown", True, {**NEW, "connections": 2}, "is skipped"),
        pytest.param(produce_order, "_is_after", False, {**NEW, "faults": 2}, "is skipped", marks=long),
    ],
)
def test_each_guard_is_needed(monkeypatch, owner, guard, result, bounds, rule):
    monkeypatch.setattr(owner, guard, lambda *_: result)
    assert rule in explore(ProduceOrderModel(**bounds)).broken_rule


def test_each_row_needs_its_own_chain(monkeypatch):
    monkeypatch.setattr(batch_tables, "Row", lambda *batch, **request: Row(*batch, **request | {"chain": 1}))
    assert "another client" in explore(ProduceOrderModel(**TABLES)).broken_rule
