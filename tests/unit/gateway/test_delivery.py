"""A request that waits for a leader keeps little more in memory than the bytes that count against that leader."""

from asyncio import get_running_loop

from raylog.gateway.producers.delivery import Delivery
from raylog.protocol.wire import RequestHead


async def test_only_a_small_part_of_a_frame_is_copied():
    frame = memoryview(b"s" * 10_000 + b"L" * 1_000_000)
    delivery = Delivery(
        RequestHead(0, 9, 1, "c", 0), frame, acks=-1, timeout_ms=1000, transactional_id=None, loop=get_running_loop()
    )
    small, large = delivery.add("t", 0, frame[:10_000]), delivery.add("t", 1, frame[10_000:])

    def retains_frame(batch):
        (row,) = delivery.rows([batch], 7)
        assert row.records == batch.records
        return memoryview(row.records).obj is frame.obj

    assert not retains_frame(small)
    assert retains_frame(large)
