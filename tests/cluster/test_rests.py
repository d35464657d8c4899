"""An idle server stops its leader processes, and starts one again for the next request."""

from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic

from tests.harness.load import until
from tests.harness.steady_producer import read_all

TOPIC = "seldom"
CONFIG = """
[broker]
"raylog.leader.idle.ms" = 1000
[limits.balance]
report_s = 0.5
"""


def test_idle_leaders_exit_and_restart_on_demand(start_serve, tmp_path):
    config = tmp_path / "raylog.toml"
    config.write_text(CONFIG)
    server = start_serve(None, "--config", str(config))
    admin = AdminClient({"bootstrap.servers": server.bootstrap})
    admin.create_topics([NewTopic(TOPIC, 1, 1)])[TOPIC].result(60)
    producer = Producer({"bootstrap.servers": server.bootstrap, "enable.idempotence": True})
    for number in range(3):
        until(lambda: not server.processes("LeaderActor"), "every leader rests")
        producer.produce(TOPIC, b"%d" % number, partition=0)
        assert producer.flush(90) == 0, "a leader has come back: nobody else acknowledges"
    until(lambda: not server.processes("LeaderActor"), "every leader rests")
    assert read_all(server.bootstrap, TOPIC, [0]) == {0: [b"0", b"1", b"2"]}
