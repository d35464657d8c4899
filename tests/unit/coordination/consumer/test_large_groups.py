"""Large consumer groups are cheap to coordinate."""

from typing import Any

import pytest

from raylog.coordination.consumer import participation
from raylog.coordination.effects import Reply, SetTimer
from tests.harness import coordinator_requests as requests

MEMBERS = 500


@pytest.mark.long
def test_many_members_join_with_few_reassignments_and_heartbeat_cheaply(driver: Any, monkeypatch: Any) -> None:
    assigned = []
    assign = participation.assign
    monkeypatch.setattr(participation, "assign", lambda *args: (assigned.append(1), assign(*args)))
    monkeypatch.setattr(driver.core, "validate", lambda: None)  # it would scan the whole state on every event
    driver.see({"orders": MEMBERS})
    epochs = {f"m{number}": driver.enter(f"m{number}").member_epoch for number in range(MEMBERS)}
    assert len(assigned) < 110, "each member that came had all partitions assigned anew"

    shares: dict[str, Any] = {member_id: {} for member_id in epochs}
    for _ in range(4):
        driver.advance(5_000)
        for member_id, epoch in epochs.items():
            full = {"rebalance_timeout_ms": 60_000, "topic_names": ("orders",)}
            owned = {"orders": shares[member_id].get(next(iter(shares[member_id]), None), ())}
            answer = driver.beat(member_id, epoch, owned=owned, **full)
            epochs[member_id], shares[member_id] = answer.member_epoch, requests.assigned(answer)
    driver.core.validate = type(driver.core).validate.__get__(driver.core)
    assert driver.consumer_group().group_state == "Stable"
    assert {sum(map(len, share.values())) for share in shares.values()} == {1}

    group = driver.core.groups["readers"]
    before = group.members["m7"].metadata
    steady = requests.consumer_heartbeat("m7", epochs["m7"])
    effects = driver.core.handle(steady, driver.now_ms)
    assert [type(effect) for effect in effects] == [SetTimer, Reply], (
        "a steady heartbeat extends a session, and no more"
    )
    assert group.members["m7"].metadata is before


def test_the_next_coordinator_never_loads_a_partial_assignment(make_driver: Any) -> None:
    """A partial assignment would give some partitions two owners and others none."""
    driver = make_driver(append_bytes_max=1, consumer_assignors=("range",))
    driver.see({"orders": 12})
    for member_id in "bc":
        driver.enter(member_id)
    driver.holds_appends = True
    driver.ask_entering("a")  # "b" gets some of the partitions of "c"
    while driver.under_way:
        driver.crash().core.validate()
        driver.settle(1)
    driver.crash().core.validate()


def test_expiry_and_deletion_of_offsets_read_a_subscription_once(driver: Any, monkeypatch: Any) -> None:
    names = tuple(f"topic-{number}" for number in range(20))
    driver.see(dict.fromkeys(names, 1))
    driver.enter("a", topic_names=names)
    for name in names:
        driver.commit(5, topic=name, member_id="a", generation=2)
    monkeypatch.setattr(driver.core, "validate", lambda: None)
    kind, reads = type(driver.core.groups["readers"]), []
    topics_of = kind.topics_of
    monkeypatch.setattr(kind, "topics_of", lambda *args: reads.append(1) or topics_of(*args))
    driver.expire()
    driver.delete_offsets({name: [0] for name in names})
    assert len(reads) == 2
    assert [driver.committed(topic=name) for name in names] == [5] * len(names)
