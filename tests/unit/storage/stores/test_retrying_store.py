"""Retries are bounded, and a writer never confuses its own successful PUT with another writer's."""

import asyncio
import logging
from collections.abc import Callable, Coroutine, Sequence
from random import Random
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from raylog.model.errors import AlreadyExistsError, InvalidError, NotFoundError, RefusedError, RetryError
from raylog.model.limits.storage import StoreLimits
from raylog.model.limits.units import MIB
from raylog.model.runtime.buffers import Buffer
from raylog.model.runtime.clock import Clock
from raylog.storage.stores.latency_model import S3_STANDARD
from raylog.storage.stores.memory_store import MemoryStore
from raylog.storage.stores.object_store import ObjectStore, Priority
from raylog.storage.stores.race import HedgeDelay
from raylog.storage.stores.retrying_store import RetryingStore
from tests.harness.faulty_store import FaultModel, FaultyStore

RunVirtual = Callable[[Coroutine[Any, Any, Any]], Any]
LIMITS = StoreLimits()


def own_body(writer: str = "writer 1") -> list[bytes]:
    """Build a body like a slot's: the first 64 bytes in several buffers, followed by the content."""
    header = writer.encode().ljust(64, b".")
    return [header[:10], header[10:50], header[50:] + b"content"]


class ScriptedStore(MemoryStore):
    """Each PUT follows the next step of the script: ``fail`` or ``hang``, before or after taking effect, or ``ok``."""

    def __init__(self, clock: Clock, *script: str) -> None:
        super().__init__(clock)
        self._script = list(script)
        self.puts = 0

    async def put_if_absent(self, key: str, body: Sequence[Buffer], *, priority: Priority = Priority.WAL) -> None:
        self.puts += 1
        step = self._script.pop(0) if self._script else "ok"
        if step == "fail before":
            raise RetryError("503 SlowDown")
        if step == "hang before":
            await asyncio.Event().wait()
        if step == "wrong":
            raise InvalidError("no such bucket")
        await super().put_if_absent(key, body, priority=priority)
        if step == "fail after":
            raise RetryError("connection lost")
        if step == "hang after":
            await asyncio.Event().wait()


def retrying(inner: ObjectStore, clock: Clock, **options: Any) -> RetryingStore:
    return RetryingStore(inner, clock=clock, rng=Random(1), limits=LIMITS, **options)


@pytest.mark.parametrize("step", ["fail before", "fail after", "hang before", "hang after"])
@pytest.mark.parametrize("times", [1, 3])
def test_a_conditional_put_that_failed_or_hung_is_retried_until_it_succeeds(
    run_virtual: RunVirtual, loop_clock: Clock, step: str, times: int
) -> None:
    async def main() -> None:
        inner = ScriptedStore(loop_clock, *[step] * times)
        await retrying(inner, loop_clock).put_if_absent("log/1", own_body())
        assert await inner.get("log/1") == b"".join(own_body())

    run_virtual(main())


@pytest.mark.parametrize("first", ["ok", "fail before", "hang before"])
def test_another_writers_object_is_never_mistaken_for_ours(
    run_virtual: RunVirtual, loop_clock: Clock, first: str
) -> None:
    async def main() -> None:
        inner = ScriptedStore(loop_clock, "ok", first)
        await inner.put_if_absent("log/1", own_body("writer 2"))
        with pytest.raises(AlreadyExistsError):
            await retrying(inner, loop_clock).put_if_absent("log/1", own_body("writer 1"))
        assert await inner.get("log/1") == b"".join(own_body("writer 2"))

    run_virtual(main())


def test_another_writers_shorter_object_is_not_mistaken_for_ours(run_virtual: RunVirtual, loop_clock: Clock) -> None:
    async def main() -> None:
        inner = MemoryStore(loop_clock)
        await inner.put("log/1", [b"wri"])
        with pytest.raises(AlreadyExistsError):
            await retrying(inner, loop_clock).put_if_absent("log/1", own_body())

    run_virtual(main())


def test_a_permanent_error_is_not_retried(run_virtual: RunVirtual, loop_clock: Clock) -> None:
    async def main() -> None:
        inner = ScriptedStore(loop_clock, "wrong")
        with pytest.raises(InvalidError):
            await retrying(inner, loop_clock).put_if_absent("log/1", own_body())
        assert inner.puts == 1
        with pytest.raises(NotFoundError):
            await retrying(inner, loop_clock).get("absent")

    run_virtual(main())


class RefusingStore(MemoryStore):
    """Refuses all requests while ``is_closed``."""

    is_closed = True

    async def get(self, key: str, **options: Any) -> bytes:
        if self.is_closed:
            raise RefusedError("The session credentials have expired.")
        return await super().get(key, **options)

    async def list(self, prefix: str, *, start_after: str = "") -> Any:
        if self.is_closed:
            raise RefusedError("The session credentials have expired.")
        async for meta in super().list(prefix, start_after=start_after):
            yield meta


class ReadOnlyStore(MemoryStore):
    """Refuses writes and deletes while ``is_read_only``."""

    is_read_only = True

    async def put(self, key: str, body: Sequence[Buffer], **options: Any) -> None:
        self._check()
        await super().put(key, body, **options)

    async def put_if_absent(self, key: str, body: Sequence[Buffer], **options: Any) -> None:
        self._check()
        await super().put_if_absent(key, body, **options)

    async def delete(self, keys: Sequence[str]) -> None:
        self._check()
        await super().delete(keys)

    def _check(self) -> None:
        if self.is_read_only:
            raise RefusedError("Access is denied.")


def test_a_refused_write_is_retried_only_after_a_write_has_succeeded(
    run_virtual: RunVirtual, loop_clock: Clock
) -> None:
    async def main() -> None:
        inner = ReadOnlyStore(loop_clock)
        store = retrying(inner, loop_clock)
        assert [meta async for meta in store.list("")] == []
        for call in (store.put("k", [b"x"]), store.put_if_absent("k", [b"x"]), store.delete(["k"])):
            with pytest.raises(InvalidError, match="denied"):
                await call
        assert loop_clock.monotonic() == 0
        with pytest.raises(RetryError, match="has failed for 60 s"):
            await retrying(inner, loop_clock, is_proven=True).put("k", [b"x"])
        inner.is_read_only = False
        await store.put_if_absent("k", [b"x"])
        inner.is_read_only = True
        with pytest.raises(RetryError, match="has failed for 60 s"):
            await store.delete(["k"])

    run_virtual(main())


def test_a_refusal_fails_immediately_before_the_first_success_and_is_retried_afterwards(
    run_virtual: RunVirtual, loop_clock: Clock
) -> None:
    async def main() -> None:
        inner = RefusingStore(loop_clock)
        await inner.put("k", [b"x"])
        store = retrying(inner, loop_clock)
        for call in (store.get("k"), anext(store.list(""))):
            with pytest.raises(InvalidError, match="have expired"):
                await call
        assert loop_clock.monotonic() == 0
        with pytest.raises(RetryError, match="has failed for 60 s"):
            await retrying(inner, loop_clock, is_proven=True).get("k")
        inner.is_closed = False
        assert await store.get("k") == b"x"
        inner.is_closed = True
        with pytest.raises(RetryError, match="has failed for 60 s; last error: The session credentials have expired"):
            await store.get("k")
        asyncio.get_running_loop().call_later(30, setattr, inner, "is_closed", False)
        assert [meta.key async for meta in store.list("")] == ["k"]
        assert await store.get("k") == b"x"

    run_virtual(main())


def test_retries_time_out_and_report_the_last_error(run_virtual: RunVirtual, loop_clock: Clock) -> None:
    async def main() -> None:
        store = retrying(
            FaultyStore(MemoryStore(loop_clock), clock=loop_clock, rng=Random(2), faults=FaultModel(slow_down=1.0)),
            loop_clock,
        )
        for call in (
            store.put("k", [b"x"]),
            store.get("k"),
            store.head("k"),
            store.delete(["k"]),
            store.put_if_absent("k", [b"x"]),
            anext(store.list("k")),
        ):
            started = loop_clock.monotonic()
            with pytest.raises(RetryError, match=r"has failed for 60 s; last error: .*SlowDown"):
                await call
            assert LIMITS.patience_s - LIMITS.backoff_s_max <= loop_clock.monotonic() - started <= LIMITS.patience_s

    run_virtual(main())


def test_one_warning_is_logged_when_the_bucket_keeps_failing(
    run_virtual: RunVirtual, loop_clock: Clock, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(logging.getLogger("raylog"), "propagate", True)  # Earlier tests may have disabled it.

    async def main() -> None:
        for failures, warnings in ((3, 0), (10, 1)):
            caplog.clear()
            inner = ScriptedStore(loop_clock, *["fail before"] * failures)
            await retrying(inner, loop_clock).put_if_absent("log/1", own_body())
            assert sum(inner.url in str(vars(record)) for record in caplog.records) == warnings

    run_virtual(main())


def test_the_timeout_grows_with_the_size_of_the_body(run_virtual: RunVirtual, loop_clock: Clock) -> None:
    class SlowStore(MemoryStore):
        async def put(self, key: str, body: Sequence[Buffer], *, priority: Priority = Priority.TAIL) -> None:
            await asyncio.sleep(sum(len(part) for part in body) / MIB)
            await super().put(key, body, priority=priority)

    async def main() -> None:
        await retrying(SlowStore(loop_clock), loop_clock).put("k", [bytes(20 * MIB)])
        assert loop_clock.monotonic() == pytest.approx(20)

    run_virtual(main())


def test_in_flight_attempts_do_not_exceed_the_limit(run_virtual: RunVirtual, loop_clock: Clock) -> None:
    class CountingStore(MemoryStore):
        running = 0
        most = 0

        async def get(self, key: str, **options: Any) -> bytes:
            self.running += 1
            self.most = max(self.most, self.running)
            await asyncio.sleep(1)
            self.running -= 1
            return await super().get(key, **options)

    async def main() -> None:
        inner = CountingStore(loop_clock)
        await inner.put("k", [b"x"])
        store = RetryingStore(inner, clock=loop_clock, rng=Random(1), limits=StoreLimits(requests_max=4))
        await asyncio.gather(*(store.get("k", priority=Priority.WAL) for _ in range(20)))
        assert inner.most == 4
        # Time spent waiting for a permit never causes a timeout.
        assert loop_clock.monotonic() == pytest.approx(5)

    run_virtual(main())


def test_a_listing_resumes_after_the_last_key_seen(run_virtual: RunVirtual, loop_clock: Clock) -> None:
    class BreakingStore(MemoryStore):
        async def list(self, prefix: str, *, start_after: str = "") -> Any:
            seen = 0
            async for meta in super().list(prefix, start_after=start_after):
                yield meta
                seen += 1
                if seen == 3:
                    raise RetryError("connection lost")

    async def main() -> None:
        inner = BreakingStore(loop_clock)
        keys = [f"log/{number}" for number in range(10)]
        for key in keys:
            await inner.put(key, [b"x"])
        assert [meta.key async for meta in retrying(inner, loop_clock).list("log/")] == keys

    run_virtual(main())


def test_a_hanging_put_is_hedged_and_a_fast_one_is_not(run_virtual: RunVirtual, loop_clock: Clock) -> None:
    async def main() -> None:
        for step in ("hang before", "hang after"):
            inner = ScriptedStore(loop_clock, step)
            started = loop_clock.monotonic()
            store = retrying(inner, loop_clock, hedge_delay=HedgeDelay(min_s=0.1, max_s=0.3))
            await store.put_if_absent("log/1", own_body())
            assert loop_clock.monotonic() - started == pytest.approx(0.3)
            assert inner.puts == 2
            await store.put_if_absent("log/2", own_body())
            assert inner.puts == 3

    run_virtual(main())


def test_background_puts_are_not_hedged(run_virtual: RunVirtual, loop_clock: Clock) -> None:
    async def main() -> None:
        inner = ScriptedStore(loop_clock, "hang before")
        store = retrying(inner, loop_clock, hedge_delay=HedgeDelay(min_s=0.1, max_s=0.3))
        await store.put_if_absent("k", own_body(), priority=Priority.BACKGROUND)
        assert loop_clock.monotonic() >= LIMITS.attempt_s_max

    run_virtual(main())


def test_a_leadership_put_is_sent_several_times_concurrently_unless_it_is_large(
    run_virtual: RunVirtual, loop_clock: Clock
) -> None:
    async def main() -> None:
        inner = ScriptedStore(loop_clock, "hang before", "fail before", "ok", "hang before")
        store = retrying(inner, loop_clock, hedge_delay=HedgeDelay(min_s=0.1, max_s=0.3))
        started = loop_clock.monotonic()
        await store.put_if_absent("log/1", own_body(), priority=Priority.LEADERSHIP)
        assert inner.puts == LIMITS.leadership_puts == 3
        assert loop_clock.monotonic() - started < 0.1
        large = [*own_body(), bytes(LIMITS.leadership_bytes_max)]
        await store.put_if_absent("log/2", large, priority=Priority.LEADERSHIP)
        assert inner.puts == 5
        assert loop_clock.monotonic() - started == pytest.approx(0.3, abs=0.1)

    run_virtual(main())


@pytest.mark.long
def test_hedging_shortens_the_tail_under_the_s3_model_for_few_more_requests(
    run_virtual: RunVirtual, loop_clock: Clock
) -> None:
    async def measure(hedge_delay: HedgeDelay | None) -> tuple[float, int]:
        inner = ScriptedStore(loop_clock)
        slow = FaultyStore(inner, clock=loop_clock, rng=Random(3), latency=S3_STANDARD)
        store = retrying(slow, loop_clock, hedge_delay=hedge_delay)
        took_s = []
        for number in range(2000):
            started = loop_clock.monotonic()
            await store.put_if_absent(f"log/{number}", own_body())
            took_s.append(loop_clock.monotonic() - started)
        return sorted(took_s)[-2], inner.puts

    async def main() -> None:
        plain_s, plain_puts = await measure(None)
        hedged_s, hedged_puts = await measure(HedgeDelay(min_s=0.025, max_s=1.0))
        assert hedged_s < 0.8 * plain_s
        assert plain_puts == 2000
        # A hedge may arrive after the original has completed, which adds a request that the bucket refuses. Only about
        # one PUT in twenty is hedged.
        assert hedged_puts < 1.1 * plain_puts

    run_virtual(main())


class TestUnderFaults:
    """Under any faults, writers racing for a slot agree on the winner, and the slot holds the winner's bytes."""

    @settings(max_examples=60, deadline=None)
    @given(seed=st.integers(0, 2**32), hedge=st.booleans(), writers=st.integers(1, 4))
    def test_exactly_one_racing_writer_wins_a_slot(self, seed: int, hedge: bool, writers: int) -> None:
        from random import Random

        run_virtual, clock = self._tools
        rng = Random(seed)
        faults = FaultModel(slow_down=0.15, timed_out=0.1, answer_lost=0.2, late_put=0.15, timeout_s=2, late_s_max=20)

        async def main() -> None:
            bucket = MemoryStore(clock)
            faulty = FaultyStore(bucket, clock=clock, rng=rng, latency=S3_STANDARD, faults=faults)
            hedge_delay = HedgeDelay(min_s=0.01, max_s=0.1) if hedge else None
            store = RetryingStore(
                faulty, clock=clock, rng=rng, limits=StoreLimits(patience_s=600), hedge_delay=hedge_delay
            )

            async def write(writer: int, slot: int) -> bool:
                await asyncio.sleep(rng.uniform(0, 0.2))
                try:
                    await store.put_if_absent(f"log/{slot}", own_body(f"writer {writer} slot {slot}"))
                except AlreadyExistsError:
                    return False
                return True

            for slot in range(4):
                won = await asyncio.gather(*(write(writer, slot) for writer in range(writers)))
                assert sum(won) == 1
                assert await bucket.get(f"log/{slot}") == b"".join(own_body(f"writer {won.index(True)} slot {slot}"))
            await store.close()
            assert faulty.late_puts == 0
            for slot in range(4):
                assert (await bucket.head(f"log/{slot}")).size == 71

        run_virtual(main())

    @pytest.fixture(autouse=True)
    def _keep_tools(self, run_virtual: RunVirtual, loop_clock: Clock) -> None:
        self._tools = (run_virtual, loop_clock)
