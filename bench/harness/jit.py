"""Warm up Kafka's JIT compiler, so that the benchmark measures the code that a long-running broker would run."""

from collections.abc import Iterator
from typing import Final

from bench import java_tools
from bench.harness.measures import Figure, run_client, topic_of
from bench.harness.servers import KafkaServer

_WARM_PERCENT: Final = 10.0
_PASSES_MAX: Final = 12
_PARTITIONS: Final = 12
_PASS: Final = {"record_bytes": 100, "rate_hz": 2_000, "seconds": 8, "warm_up_s": 0, "single": False}
"""The compiler counts calls, so the warm-up sends many small requests."""
_JAVA_RATE_HZ: Final = 5_000


class JitMeter:
    """Measures the JIT compiler's share of a server's CPU time, from the meter's creation."""

    def __init__(self, server: KafkaServer) -> None:
        self.server = server
        self._jit_s, self._other_s = server.jit_seconds(), server.cpu_seconds()

    def figure(self, period: str) -> Figure:
        jit_s, other_s = self.server.jit_seconds() - self._jit_s, self.server.cpu_seconds() - self._other_s
        percent = 100 * jit_s / (jit_s + other_s)
        return Figure(name=f"JIT compiler during {period}", value=percent, unit="% of CPU time", better="lower")


def warm_up(server: KafkaServer, passes_max: int = _PASSES_MAX) -> Iterator[Figure]:
    """Load the server with Java and librdkafka clients until its compiler is nearly idle, or for ``passes_max``.

    Yields the compiler's share of each pass. Like a measurement, each pass uses a new topic and new connections.
    """
    with (
        topic_of(server, _PARTITIONS) as topic,
        java_tools.producing(server.bootstrap, topic, record_bytes=1000, rate_hz=_JAVA_RATE_HZ),
    ):
        for _ in range(passes_max):
            meter = JitMeter(server)
            with topic_of(server, _PARTITIONS) as new_topic:
                run_client("end_to_end", server, topic=new_topic, partitions=_PARTITIONS, **_PASS)
            share = meter.figure("the warm-up")
            yield share
            if share.value < _WARM_PERCENT:
                return
