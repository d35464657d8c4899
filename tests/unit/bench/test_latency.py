from confluent_kafka import Producer

from bench.clients import latency


def test_a_server_that_does_not_keep_up_gets_a_figure_and_ends_no_run(monkeypatch) -> None:
    monkeypatch.setattr(latency, "_DELIVERY_SECONDS_MAX", 0.2)
    producer = Producer({"log_level": 0})  # it knows no server, so nothing is answered
    done = latency.timed(producer, lambda _, report: producer.produce("t", b"", on_delivery=report), 1000, 0.1, 0)
    assert done["records"] > 0
    assert done["p50_ms"] >= 200
