"""Seeds draw every feature, and request faults have the effect that the trace reports."""

import asyncio
from dataclasses import fields
from random import Random

import pytest

from raylog.model.errors import RetryError
from tests.sim.bucket import Bucket, BucketClient
from tests.sim.combined.places import Place
from tests.sim.head.shape import drawn_shape
from tests.sim.loop import Process, SimLoop
from tests.sim.request_faults import Fault, RequestFaults, Trap
from tests.sim.shape import Operation, Shape
from tests.sim.trace import Trace


def test_seeds_vary_every_property_and_most_can_upload():
    shapes = [Shape.drawn(Random(seed), str(seed)) for seed in range(200)]
    shapes += [drawn_shape(f"head/{seed}") for seed in range(20)]
    names = [each.name for each in fields(Shape)]
    fixed = {name for name in names if all(getattr(shape, name) == getattr(shapes[0], name) for shape in shapes)}
    of_scenarios = {"disk_bytes", "clock_offsets_s", "wal_waiting_bytes_max", "wal_commit_bytes_max"}
    of_scenarios.add("has_local_volumes")
    assert fixed == {"is_checked", "object_policy", *of_scenarios}
    assert {each for shape in shapes for each in shape.operations} == set(Operation)
    assert sum(shape.has_zones and "object" in shape.wal_classes for shape in shapes) >= len(shapes) / 2


@pytest.mark.parametrize(("stalls", "count"), [("", 0), ("key", 1), ("site", 2), ("all", 3)])
def test_a_stall_delays_only_its_scope_and_ends(stalls, count):
    now_s = 0.0
    faults = RequestFaults(lambda: now_s, Random(1), Trace())
    faults.arm(Trap(prefix="bucket", fault=Fault(delay_s=10.0), stalls=stalls))
    assert any(faults.of("one", "bucket put", "a") for _ in range(20))
    requests = [("one", "bucket put", "a"), ("one", "bucket put", "b"), ("one", "bucket get", "a")]
    requests += [("other", "bucket put", "a"), ("one", "controller watch_routes", None)]
    now_s = 4.0
    assert [faults.of(*each) for each in requests] == [Fault(delay_s=6.0)] * count + [None] * (5 - count)
    now_s = 10.0
    assert not any(faults.of(*each) for each in requests) and not faults.remaining_s


@pytest.mark.parametrize("hits_response", [False, True])
def test_one_upload_fails_before_or_after_its_effect(hits_response):
    trace = Trace()
    loop = SimLoop(Random(0), trace)
    bucket, gateway = Bucket(loop, Random(0), trace), Process(loop, "gateway-0.1", "node-0")
    gateway.faults = RequestFaults(loop.time, Random(0), trace)
    fault = Fault(delay_s=35.0, fails=True, hits_response=hits_response)
    gateway.faults.arm(Trap(prefix="bucket gateway put-new uploads", fault=fault))

    async def upload():
        puts = [BucketClient(bucket).put_if_absent(f"uploads/{number}", [b"x"]) for number in range(10)]
        return await asyncio.gather(*puts, return_exceptions=True), await bucket.content()

    start_s = loop.time()
    outcomes, content = loop.run_until_complete(gateway.run(upload()))
    loop.end()
    assert [type(each) for each in outcomes if each] == [RetryError]
    assert content.count(b"x") == 9 + hits_response
    assert loop.time() - start_s >= 35.0


@pytest.mark.parametrize("wipes", [False, True])
def test_a_delayed_put_outlives_its_sender_but_not_a_wipe(wipes):
    trace = Trace()
    loop = SimLoop(Random(0), trace)
    bucket, leader = Place(loop, Random(0), trace, "s3://b0", 0), Process(loop, "leader-1.1", "node-0")
    leader.faults = RequestFaults(loop.time, Random(0), trace)
    leader.faults.arm(Trap(prefix="bucket leader put-new", fault=Fault(delay_s=10.0)))

    async def crash():
        for number in range(10):
            leader.run(BucketClient(bucket).put_if_absent(f"segments/{number}", [b"x"]))
        await asyncio.sleep(5.0)
        leader.kill()
        before = await bucket.items()
        if wipes:
            bucket.wipe()
        await asyncio.sleep(10.0)
        return len(before), len(await bucket.items())

    counts = loop.run_until_complete(crash())
    loop.end()
    assert counts == (9, 0 if wipes else 10)


@pytest.mark.parametrize("is_paused", [False, True])
@pytest.mark.parametrize("has_callback", [False, True])
def test_a_killed_process_is_blamed_only_for_errors_that_it_would_not_have_read(is_paused, has_callback):
    loop = SimLoop(Random(0), Trace())
    gateway = Process(loop, "gateway-0.1", "node-0")

    async def crash():
        response = loop.create_future()
        if has_callback:
            response.add_done_callback(asyncio.Future.exception, context=gateway.context())
        response.set_exception(RetryError("The leader did not respond."))
        del response
        if is_paused:
            gateway.pause()
            await asyncio.sleep(1.0)
        gateway.kill()
        await asyncio.sleep(1.0)
        gateway.resume()

    loop.run_until_complete(crash())
    loop.end()
    assert len(loop.errors) == (0 if has_callback else 1)
