"""The tally of traffic between zones is bounded, and loses no bytes."""

from collections import Counter
from types import SimpleNamespace

from raylog.gateway.leaders.crossings import Crossings
from raylog.model.crossings import Cause
from raylog.protocol.relay.messages import Way


def rows(tally, named_max=10):
    return [(one.cause, one.client_id, one.topic, one.bytes_per_s) for one in tally.rates(named_max)]


def test_the_largest_entries_are_named_and_the_rest_is_summed_by_cause():
    tally = Crossings(entries_max=100)
    for client_id, size_bytes in (("small", 10), ("large", 600), ("large", 400), ("tiny", 20)):
        tally.add(Cause.PRODUCE_WAL, client_id, "orders", size_bytes)
    tally.add(Cause.FETCH_WAL, "reader", "orders", 5)
    tally.close_window(10.0)
    assert rows(tally, named_max=1) == [
        ("produce_wal", "large", "orders", 100.0),
        ("produce_wal", None, "", 3.0),
        ("fetch_wal", None, "", 0.5),
    ]


def test_clients_with_ever_new_ids_do_not_grow_the_tally():
    tally = Crossings(entries_max=3)
    for number in range(1000):
        tally.add(Cause.PRODUCE_WAL, f"{number}" + "x" * 30_000, "orders", 1)
    tally.close_window(1.0)
    found = tally.rates(100)
    assert [one.bytes_per_s for one in found] == [997, 1, 1, 1]
    assert max(len(one.client_id or "") for one in found) == 200


def test_a_burst_is_averaged_and_then_forgotten():
    tally = Crossings(entries_max=3)
    assert rows(tally) == []
    tally.add(Cause.PRODUCE_WAL, "app", "orders", 600)
    for _ in range(6):
        tally.close_window(10.0)
    assert rows(tally) == [(Cause.PRODUCE_WAL, "app", "orders", 10.0)]
    tally.close_window(10.0)
    assert rows(tally) == []


def test_relayed_bytes_are_left_out_and_a_fallback_is_reported_while_it_is_recent():
    relay = SimpleNamespace(sent_bytes=Counter(), received_bytes=Counter())
    tally = Crossings(100, relay)

    def window(sent, received):
        for cause in Cause.CLIENT_ELSEWHERE, Cause.PRODUCE_WAL, Cause.FETCH_WAL:
            tally.add(cause, "app", "orders", 1000)
        relay.sent_bytes.update(sent)
        relay.received_bytes.update(received)
        tally.close_window(1.0)
        return {cause: rate for cause, _, _, rate in rows(tally)}

    mixed = window({Way.RING: 300, Way.SOCKET: 500}, {Way.WAL: 990, Way.SOCKET: 10})
    assert mixed == {"client_elsewhere": 1000, "relay_fallback": 500, "produce_wal": 200, "relay_stragglers": 10}
    later = [window({Way.RING: 1010}, {Way.WAL: 1010}) for _ in range(6)]
    assert later[-1] == {"client_elsewhere": 1000} != later[-2]
