"""The Raylog cluster of one seed. Kafka is left undisturbed, so no client may notice what happens to this cluster."""

import asyncio
import math
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory
from typing import Any
from unittest.mock import patch

from raylog.gateway import presence
from raylog.gateway.clients import connection
from raylog.gateway.producers import sender
from raylog.model.limits import Limits
from raylog.model.limits.leader import CompactionLimits, IndexLimits, LeaderLimits
from tests.differential.client import PATIENCE_S, wait_for
from tests.differential.kafka import SHARED_SETTINGS
from tests.harness.cluster import InProcessCluster, running

_NEVER_S = 86_400
_SLOW_BUCKET = {"store_url": "memory://?latency=s3-standard", "zones": ("a", "b", "c"), "leaders_per_class": 2}
"""The client uses the gateway of the first zone, and the leaders are in the others."""
_FREE_REQUESTS = {"raylog.price.writes.1000": "0", "raylog.price.reads.1000": "0"}
"""At these prices, a gateway uploads even the smallest batch."""


class Subject:
    def __init__(self, cluster: InProcessCluster, rng: Random, *, has_slow_bucket: bool) -> None:
        self.has_slow_bucket = has_slow_bucket
        self.address = cluster.bootstrap
        self._cluster = cluster
        self._rng = rng

    def disturb(self) -> str:
        """Restart a role, move partitions or rearrange the bucket, and return a description."""
        cluster, rng = self._cluster, self._rng
        leader_id = rng.choice(cluster.leader_ids)
        actions = {
            f"kill leader {leader_id}": lambda: cluster.kill_leader(leader_id),
            f"restart leader {leader_id}": lambda: cluster.restart_leader(leader_id),
            f"move partitions to leader {leader_id}": lambda: self._move_to(leader_id),
            "flush": self.flush,
            "maintain": self.maintain,
            "kill the gateway": cluster.kill_gateway,
            "restart the controller": cluster.restart_controller,
        }
        (name,) = rng.choices(list(actions), (4, 2, 4, 3, 2, 1, 1))
        actions[name]()
        self.await_metadata()
        return name

    @contextmanager
    def paused(self) -> Iterator[None]:
        """Block the cluster's event loop, so that one iteration finds all requests that are sent meanwhile."""
        barrier = threading.Barrier(2, timeout=PATIENCE_S)
        self._cluster.run(_running_loop()).call_soon_threadsafe(lambda: (barrier.wait(), barrier.wait()))
        barrier.wait()
        try:
            yield
        finally:
            barrier.wait()

    def flush(self) -> None:
        for parts in self._leaders():
            self._cluster.run(parts.flush.flusher.flush(), PATIENCE_S)

    def maintain(self) -> None:
        """Apply retention, log cleaning and object compaction, which otherwise never run."""
        self.flush()
        for parts in self._leaders():
            self._cluster.run(_maintain(parts), PATIENCE_S)
        self._cluster.run(self._expire_tails())

    async def _expire_tails(self) -> None:
        """A tail keeps its batches for two seconds, even if log cleaning has removed their records since."""
        for number in range(len(self._cluster.addresses)):
            self._cluster.gateway(number)._server.services.fetches.feeds.evict(math.inf)

    def await_metadata(self) -> None:
        wait_for("Raylog's metadata", lambda: self._cluster.run(self._is_settled()))

    async def _is_settled(self) -> bool:
        table = await self._routes()
        wanted = {
            (topic.topic_id, number): (route.leader_id, dict(topic.configs), route.adopted)
            for topic in table.topics.values()
            for number, route in enumerate(topic.partitions)
        }
        hosted = {
            tuple(each.partition): (leader_id, each.configs, each.is_serving)
            for leader_id, parts in zip(self._cluster.leader_ids, self._leaders(), strict=True)
            for each in parts.partitions
        }
        return hosted == wanted and self._cluster.gateway()._leaders.routes.table.version >= table.version

    def _move_to(self, leader_id: int) -> None:
        topics = self._cluster.run(self._routes()).topics
        places = [(name, number) for name in sorted(topics) for number in range(len(topics[name].partitions))]
        self._cluster.move({place: leader_id for place in places if self._rng.random() < 0.5})

    async def _routes(self) -> Any:
        return await self._cluster._running.controller.watch_routes(0)

    def _leaders(self) -> list[Any]:
        return [self._cluster.leader(leader_id)._parts for leader_id in self._cluster.leader_ids]


async def _running_loop() -> asyncio.AbstractEventLoop:
    return asyncio.get_running_loop()


async def _maintain(parts: Any) -> None:
    await parts.maintenance.retention.enforce()
    await parts.checkpoints.write()
    while await parts.maintenance.compaction.run_due_jobs():
        pass


@contextmanager
def _patient_gateways() -> Iterator[None]:
    """Keep a busy machine from making requests late. The simulation checks these time limits."""
    with (
        patch.multiple(presence, GRACE_S=PATIENCE_S, STUCK_S=PATIENCE_S),
        patch.object(connection, "STUCK_S", PATIENCE_S),
        patch.object(sender, "STUCK_S", PATIENCE_S),
    ):
        yield


@contextmanager
def running_subject(seed: int) -> Iterator[Subject]:
    """Start a cluster with a file WAL for an even seed, and with an object WAL for an odd one. Every sixth seed has a
    slow bucket and three zones."""
    has_slow_bucket = seed % 6 == 5
    rng = Random(f"subject {seed}")
    limits = Limits(
        leader=LeaderLimits(sequence_grace_s=0.01),
        compaction=CompactionLimits(interval_s=_NEVER_S, cleaning_bytes=1, sources_max=rng.choice((8, 4096))),
        index=rng.choice((IndexLimits(), IndexLimits(seal_rows=1, partition_rows=1, page_entries_max=2))),
    )
    settings = SHARED_SETTINGS | {
        "log.retention.check.interval.ms": str(_NEVER_S * 1000),
        "auto.leader.rebalance.enable": "false",
    }
    with TemporaryDirectory(prefix="raylog-differential-") as folder:
        url = "object:?interval_ms=1" if seed % 2 else f"file://{folder}/wal?capacity=1GiB&segment=1MiB"
        wal = url.partition(":")[0]
        options = {"wal": {wal: url}, "default_wal": wal, "limits": limits, "broker_configs": settings}
        if has_slow_bucket:
            options |= _SLOW_BUCKET | {"broker_configs": settings | _FREE_REQUESTS}
        with _patient_gateways(), running(Path(folder), seed=seed, **options) as cluster:
            yield Subject(cluster, rng, has_slow_bucket=has_slow_bucket)
