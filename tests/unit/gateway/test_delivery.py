"""A request that waits for a leader keeps little more in memory than the bytes that count against that leader."""

from raylog.gateway.producers.delivery import Delivery
from raylog.protocol.wire import RequestHead


async def test_only_a_small_part_of_a_frame_is_copied():
    frame = memoryview(b"s" * 10_000 + b"L" * 1_000_000)
    delivery = Delivery(RequestHead(0, 9, 1, "c", 0), frame, acks=-1, timeout_ms=1000, transactional_id=None)
    small, large = delivery.add("t", 0, frame[:10_000]), delivery.add("t", 1, frame[10_000:])

    def retains_frame(batch):
        parts = delivery.encoder([batch])(7)
        assert bytes(batch.records) in b"".join(parts)
        return any(memoryview(part).obj is frame.obj for part in parts)

    assert not retains_frame(small)
    assert retains_frame(large)
