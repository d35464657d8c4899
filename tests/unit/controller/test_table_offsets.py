"""The controller sends each leader the table offsets that have changed, and never one that may be too high."""

from types import SimpleNamespace
from uuid import UUID

from raylog.controller.metadata.changes import MetadataChanges
from raylog.controller.metadata.records import LeaderAdded, TopicConfigured, TopicCreated
from raylog.controller.metadata.state import MetadataState
from raylog.controller.table_offsets import TableOffsets
from raylog.model.ids import TopicId, TopicPartition
from raylog.model.runtime.clock import SystemClock

ORDERS = TopicId(UUID(int=1))
TABLE = {"raylog.table": "iceberg"}


def table_offsets(state, wake_up=list, *, writes_tables=True):
    metadata = SimpleNamespace(durable=state, planned=state)
    return TableOffsets(SimpleNamespace(metadata=metadata, clock=SystemClock(), writes_tables=writes_tables), wake_up)


class Restarted:
    """A new controller with one table, whose even partitions are on leader 1."""

    def __init__(self, partitions=4, **options):
        self.state, self.woken = MetadataState(), set()
        for leader_id in (1, 2):
            self.state.apply(LeaderAdded(leader_id=leader_id, wal_class="object"))
        self.state.apply(TopicCreated(topic_id=ORDERS, name="a", configs=TABLE, leaders=(1, 2) * (partitions // 2)))
        self.offsets = table_offsets(self.state, self.woken.update, **options)
        self.report = self.offsets.recorder(ORDERS)

    def configure(self, configs):
        self.state.apply(TopicConfigured(topic_id=ORDERS, configs=configs), changes := MetadataChanges())
        self.offsets.committed(changes)

    async def sync(self, sequence, *new, start=0, held=None):
        baselines = {TopicPartition(ORDERS, number): (start, 0) for number in new}
        found = await self.offsets.sync_table_holds(1, 1, sequence, baselines, {} if held is None else {ORDERS: held})
        return found and {partition.partition: offset for partition, offset in found.items()}


async def test_a_leader_gets_only_its_changed_offsets():
    controller, offsets = Restarted(1000), dict.fromkeys(range(1000), 5)
    assert await controller.sync(7) is None
    assert await controller.sync(0, *range(0, 1000, 2)) == {}
    controller.report(offsets)
    assert len(await controller.sync(1)) == 500
    controller.report(offsets | {2: 9, 3: 9})
    assert await controller.sync(2) == {2: 9}
    assert await controller.sync(2) is None, "a lost response needs a new start"
    assert await controller.sync(0, 0, 2) == {0: 5, 2: 9}
    assert await controller.sync(1) == {}


async def test_a_dropped_or_rolled_back_table_holds_its_records_again():
    controller = Restarted()
    controller.report({0: 5, 2: 5})
    await controller.sync(0, 0, 2)
    controller.report({0: 3})
    assert await controller.sync(1) == {0: 3, 2: 0}


async def test_a_table_that_is_enabled_again_ignores_its_earlier_offsets_and_tasks():
    controller = Restarted()
    controller.report({0: 5})
    await controller.sync(0, 0, 2)
    controller.configure({})
    controller.configure(TABLE)
    controller.report({0: 6})
    assert await controller.sync(1) == {0: 0, 2: 0}


async def test_the_first_baseline_outlasts_a_leader_restart():
    controller = Restarted()
    await controller.sync(0, 0, start=3)
    await controller.sync(0, 0, start=8)
    assert await controller.offsets.baselines(ORDERS) == {0: (3, 0)}
    controller.report({0: 9})
    assert await controller.offsets.baselines(ORDERS) == {}


async def test_a_new_topic_has_baselines_before_its_leaders_run():
    controller, topic_id, changes = Restarted(), TopicId(UUID(int=2)), MetadataChanges()
    controller.state.apply(TopicCreated(topic_id=topic_id, name="b", configs=TABLE, leaders=(1, 2)), changes)
    controller.offsets.committed(changes)
    assert await controller.offsets.baselines(topic_id) == {0: (0, 0), 1: (0, 0)}


async def test_an_idle_leader_with_held_bytes_is_woken_to_release_them():
    controller = Restarted()
    await controller.sync(0, 0, 2, held=70)
    assert (controller.offsets.held_bytes(ORDERS), controller.offsets.total_held_bytes()) == (70, 70)
    controller.report({0: 5, 1: 5})
    assert controller.woken == {1}
    await controller.sync(1, held=0)
    assert controller.offsets.total_held_bytes() == 0


async def test_a_cluster_that_writes_no_tables_holds_nothing():
    assert await Restarted(writes_tables=False).sync(0, 0) == {0: 2**63 - 1}
