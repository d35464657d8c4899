"""``raylog lab record`` measures the traffic of Apache Kafka."""

from contextlib import contextmanager

from raylog.lab.servers.kafka_server import KafkaServer, download
from tests.harness.recorded_traffic import check_recording


def test_known_traffic_is_recorded(tmp_path):
    settings = {"auto.create.topics.enable": "false"}
    with KafkaServer(libraries=download(), heap="512m", is_short_lived=True, settings=settings) as kafka:

        @contextmanager
        def outage():
            kafka.kill()
            yield
            kafka.start()

        check_recording(kafka.bootstrap, tmp_path / "trace.csv", outage)
