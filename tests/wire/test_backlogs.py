"""Default librdkafka producers with a backlog follow their partitions, with every record once and in order.

A byte quota stands for the gateways' capacity, so the backlog does not depend on the machine's speed.
"""

import asyncio
from collections import Counter, defaultdict
from contextlib import ExitStack, contextmanager
from itertools import pairwise
from unittest.mock import Mock, patch

import pytest
from confluent_kafka import Producer

from raylog.gateway.producers.sender import ProduceSender
from raylog.model.client_quotas import QuotaAlteration
from raylog.model.errors import RetryError
from tests.harness.cluster import PATIENCE_S
from tests.harness.load import until
from tests.harness.log_reader import whole_log
from tests.harness.redirects import NODES, PARTITIONS, three_nodes

pytestmark = pytest.mark.long

_RECORD_BYTES, _RECORDS = 16 << 10, 1500
_REFRESHES = {"topic.metadata.refresh.interval.ms": 1000}


@contextmanager
def stale_gateways(cluster):
    unavailable = Mock(watch_routes=Mock(side_effect=RetryError("The controller is unavailable.")))
    with ExitStack() as stack:
        for node in range(NODES):
            routes = cluster.gateway(node)._leaders.routes
            stack.enter_context(patch.multiple(routes, offer=lambda _: None, _controller=unavailable))
        yield


def set_quota(cluster, bytes_per_s):
    quota = QuotaAlteration(entity=(("user", None),), changes=(("producer_byte_rate", bytes_per_s),))
    assert not cluster.run(cluster.controller.alter_client_quotas([quota]))[0].error_code


def faults_of(found, sent):
    """Return the number and the first examples of each kind of difference between two sequences of rising numbers."""
    counts = Counter(found)
    faults = {
        "missing": [number for number in sent if number not in counts],
        "surplus": list((counts - Counter(sent)).elements()),
        "reordered": [pair for pair in pairwise(counts) if pair[0] > pair[1]],
    }
    return {kind: (len(cases), cases[:3]) for kind, cases in faults.items() if cases}


@pytest.mark.parametrize(
    ("wal", "settings", "delay_s"),
    [("object", {}, 0), ("file", _REFRESHES | {"retries": 0}, 0), ("object", _REFRESHES, 1)],
    ids=["default", "no retries", "slow controller"],
)
def test_overloaded_producers_of_one_client_id_move_and_return(tmp_path, monkeypatch, wal, settings, delay_s):
    with three_nodes(tmp_path, wal) as site:
        cluster, errors = site.cluster, []
        site.create("events")
        site.place((0, 0, 0))
        set_quota(cluster, float(256 << 10))
        sync = cluster.controller.sync_switches

        async def sync_slowly(report):
            await asyncio.sleep(delay_s)
            return await sync(report)

        monkeypatch.setattr(cluster.controller, "sync_switches", sync_slowly)
        common = {"bootstrap.servers": cluster.bootstrap, "batch.size": _RECORD_BYTES, "log_level": 0}
        producers = [Producer(common | settings) for _ in range(2)]
        for number in range(_RECORDS):
            for name, producer in enumerate(producers):
                value, place = (b"%d" % number).ljust(_RECORD_BYTES), number % PARTITIONS
                producer.produce(
                    "events", value, b"%d" % name, place, on_delivery=lambda error, _: errors.append(error)
                )

        def is_written_through(nodes):
            writers = dict(site.writers["events"])
            return [writers[n][0] for n in sorted(writers) if not writers[n][1].closing.is_rejecting] == list(nodes)

        until(lambda: is_written_through((0, 0, 0)), "the producers write")
        for nodes in (1, 1, 2), (0, 0, 2):
            cuts = site.cuts()
            site.place(nodes)
            until(lambda: site.cuts() > cuts, "the backlogs are cut")  # noqa: B023
            site.writers["events"].clear()
            until(lambda: is_written_through(nodes), "the producers follow")  # noqa: B023
        set_quota(cluster, None)
        assert [producer.flush(PATIENCE_S) for producer in producers] == [0, 0]
        assert errors == [None] * 2 * _RECORDS
        log = defaultdict(list)
        for message in whole_log(cluster.bootstrap, "events", range(PARTITIONS), fetch_queue_backoff_ms=10):
            log[int(message.key()), message.partition()].append(int(message.value()))
        sent = {(name, n): range(n, _RECORDS, PARTITIONS) for name in (0, 1) for n in range(PARTITIONS)}
        faults = {key: found for key in sent | log if (found := faults_of(log[key], sent.get(key, ())))}
        assert not faults, f"by producer and partition: {faults}"


@pytest.mark.parametrize("is_given_back", [False, True])
def test_a_backlog_keeps_its_order_in_a_move_of_which_no_gateway_has_learnt(tmp_path, monkeypatch, is_given_back):
    with three_nodes(tmp_path, "file") as site:
        cluster, errors, rejected = site.cluster, [], []
        site.create("events")
        site.place((0, 0, 0))
        set_quota(cluster, float(256 << 10))
        settings = {"bootstrap.servers": cluster.bootstrap, "batch.size": _RECORD_BYTES, "log_level": 0, "retries": 0}
        producer, resend = Producer(settings), ProduceSender._resend_after_move
        for number in range(_RECORDS):
            value = (b"%d" % number).ljust(_RECORD_BYTES)
            producer.produce("events", value, partition=0, on_delivery=lambda error, _: errors.append(error))
        until(lambda: producer.poll(0), "the producer writes")
        monkeypatch.setattr(ProduceSender, "_resend_after_move", lambda *args: rejected.append(1) or resend(*args))
        if is_given_back:
            monkeypatch.setattr("raylog.gateway.producers.move_waits._MOVE_S_MAX", 0)
        with stale_gateways(cluster):
            cluster.order_move({("events", 0): next(one for one in cluster.leader_ids if one % NODES == 1)})
            until(site.cuts if is_given_back else lambda: rejected, "the previous leader rejects batches")
            cluster.stop_controller()
        cluster.start_controller()
        set_quota(cluster, None)
        assert producer.flush(PATIENCE_S) == 0 and errors == [None] * _RECORDS
        log = whole_log(cluster.bootstrap, "events", [0], fetch_queue_backoff_ms=10)
        assert [int(message.value()) for message in log] == list(range(_RECORDS))


def test_a_listing_of_all_topics_does_not_resume_a_paused_producer(tmp_path):
    with three_nodes(tmp_path, "file") as site:
        site.create("events")
        site.place(range(NODES))
        producer = Producer({"bootstrap.servers": site.cluster.bootstrap, "log_level": 0})

        def leaders():
            return {one.leader for one in producer.list_topics(timeout=PATIENCE_S).topics["events"].partitions.values()}

        # librdkafka lists topics over any of its connections. One without a batch would pass for a consumer's.
        until(lambda: len(leaders() - {-1}) == NODES, "each broker leads a partition")
        for number in range(PARTITIONS):
            producer.produce("events", b"record", partition=number)
        assert producer.flush(PATIENCE_S) == 0
        assert {node for node, _ in site.writers["events"].values()} == set(range(NODES))
        with patch("raylog.gateway.redirects.switches.Switches.is_paused", return_value=True):
            assert [leaders() for _ in range(20)] == [{-1}] * 20
        assert -1 not in leaders()
