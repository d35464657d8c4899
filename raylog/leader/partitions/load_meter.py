"""Measures a leader's load. Every few seconds it builds a report of smoothed per-partition rates, which is sent to the
controller with the next poll for assignments."""

from collections.abc import Callable, Iterable

from raylog.leader.partitions.hosted import HostedPartition
from raylog.model.limits import BalanceLimits
from raylog.model.load import CpuRate, LoadReport, PartitionLoad, ProcessUsage, newest_share
from raylog.model.runtime.clock import Clock


class LoadMeter:
    """Builds the reports of a leader's CPU usage, memory usage and per-partition traffic for the controller.

    ``sample`` must be called more often than the report interval, ``limits.report_s``.
    """

    def __init__(
        self,
        partitions: Iterable[HostedPartition],
        clock: Clock,
        limits: BalanceLimits,
        usage: Callable[[], ProcessUsage],
        requests: Callable[[], int],
        is_busy: Callable[[], bool],
    ) -> None:
        """Create a meter for a leader's load, including how long the leader has been idle.

        ``requests`` returns the total number of requests received. ``is_busy`` returns whether the leader has work that
        must continue even without requests, such as an open transaction.
        """
        self._partitions = partitions
        self._clock = clock
        self._limits = limits
        self._usage = usage
        self._requests = requests
        self._is_busy = is_busy
        self._requests_seen = 0
        self._idle_s = 0.0
        self._sampled_s = 0.0
        self._cpu: CpuRate | None = None
        """The smoothed CPU usage, or None before the first sample."""
        self._report: LoadReport | None = None

    def sample(self) -> None:
        """Build a new report if one is due."""
        now_s = self._clock.monotonic()
        if self._cpu is None:
            self._sampled_s, self._cpu = now_s, CpuRate(self._limits.half_life_s, self._usage().cpu_s)
            return
        seconds = now_s - self._sampled_s
        if seconds < self._limits.report_s:
            return
        self._sampled_s = now_s
        share = newest_share(seconds, self._limits.half_life_s)
        requests = self._requests()
        is_idle = requests == self._requests_seen and not self._is_busy()
        self._idle_s = self._idle_s + seconds if is_idle else 0.0
        self._requests_seen = requests
        usage = self._usage()
        self._report = LoadReport(
            partitions=tuple(
                PartitionLoad(hosted.partition, *rates)
                for hosted in self._partitions
                if (rates := hosted.work.sample(seconds, share)) is not None
            ),
            cpu=self._cpu.sample(seconds, usage.cpu_s),
            memory_bytes=usage.memory_bytes,
            idle_s=self._idle_s,
        )

    def take(self) -> LoadReport | None:
        """Return the latest report, or None if it was already taken. A lost report is simply superseded by the next."""
        report, self._report = self._report, None
        return report
