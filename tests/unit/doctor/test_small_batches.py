"""The doctor names the senders of small batches, from what the gateways' connections have counted."""

import json
from types import SimpleNamespace

import pytest

from raylog.doctor.examine import examine
from raylog.doctor.facts import ClusterFacts
from raylog.model.small_batches import producer_report, reported_producers, reported_small_batches
from tests.unit.gateway.producers.test_watch import World


def sample(connections, connected_s=0.0):
    """Return a gateway's sample of ten seconds. A connection is its client id, topic, batches and their size."""
    world = World()
    world.now_s = connected_s
    for number, (client_id, topic, batches, size_bytes) in enumerate(connections):
        pipeline = world.connect(client_id, host=f"host-{number}")
        pipeline.topic = topic
        request = SimpleNamespace(received_s=10.0, size_bytes=batches * size_bytes, batches=batches)
        pipeline.record_responses([request], 0, 10.0, 10.0)
    world.now_s = 10.0
    return world.watch.sample(20)


def report(connections, connected_s=0.0):
    return json.loads(json.dumps(producer_report(*sample(connections, connected_s))))


def findings(*reports):
    return examine(ClusterFacts(small_batches=reported_small_batches(entry for one in reports for entry in one)))


@pytest.mark.parametrize("gateways", [1, 4, 100])
@pytest.mark.parametrize(
    ("client_id", "topic", "who"),
    [
        ("app", "logs", "Client 'app' (apache-kafka-java), topic 'logs'"),
        ("app-{}", "logs", "Client 'app-0' and others (apache-kafka-java), topic 'logs'"),
        ("app", "logs-{}", "Client 'app' (apache-kafka-java), topic 'logs-0' and others"),
        ("", "deleted", "Client '' (apache-kafka-java)"),
    ],
)
def test_a_fleet_of_slow_producers_is_named_before_a_fast_one(gateways, client_id, topic, who):
    fleet = [(client_id.format(number), topic.format(number), 10, 1024) for number in range(1000)]
    bulk = [(f"bulk-{number}", "logs", 100, 65_536) for number in range(30)]
    everyone = [*fleet, *bulk, ("fast", "logs", 3000, 200)]
    (finding,) = findings(*(report(everyone[first::gateways]) for first in range(gateways)))
    assert finding.what.startswith("Producers send 1,300 batches a second")
    assert finding.evidence.startswith(f"{who}: 1,000 batches a second of 1.0 KiB on 1,000 connections, ")
    assert "'fast' (apache-kafka-java), topic 'logs': 300 batches a second of 200 bytes on 1 " in finding.evidence
    assert finding.advice.startswith(f"For '{client_id.format(0)}', use fewer producers")
    assert "For 'fast', set batch.size=1048576 and linger.ms=100." in finding.advice


def test_a_report_is_bounded_but_counts_every_producer():
    sent = report([(f"app-{number}", f"logs-{number}", 10, 100) for number in range(2000)])
    assert (len(sent), len(reported_small_batches(sent))) == (20, 21)
    (finding,) = findings(sent)
    assert "Other producers: 1,995 batches a second of 100 bytes on 1,995 connections" in finding.evidence


def test_connections_that_have_just_sent_their_first_batch_are_no_finding():
    assert findings(report([("app", "logs", 1, 100)] * 50, connected_s=9.999)) == []


def test_one_report_has_the_producers_and_their_small_batches():
    connections = [("app", "logs", 2000, 100), ("app", "logs", 2000, 100), ("bulk", "logs", 9000, 16_000)]
    assert reported_producers(report(connections)) == sample(connections).producers
    (finding,) = findings(report(connections), report(connections))
    assert "800 batches a second of 100 bytes on 4 connections" in finding.evidence
    assert "bulk" not in finding.evidence
