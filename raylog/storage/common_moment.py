"""How all leaders come to have, at one moment, nothing acknowledged that the bucket lacks. None of them gets a request.

1. Whoever wants such a moment puts ``moment/asked``. Each leader looks for that now and then.
2. ``NOTICE_S`` after that object's time a leader flushes, and then acknowledges only with slots, as with an object WAL.
3. When it has done so for ``HOLD_S``, it puts its answer, and goes on as before.

So an answer vouches for the ``HOLD_S`` before its own time, by the store's clock. Where these spans overlap, the bucket has all
that was acknowledged, as with object WALs. The nodes' clocks only decide whether they overlap.
"""

import contextlib
from collections.abc import Callable, Collection, Mapping
from typing import Final

from raylog.model.clock import Clock
from raylog.model.errors import RaylogError
from raylog.model.ids import LeaderId
from raylog.storage.keys import MOMENT_ASKED_KEY, MOMENT_PREFIX, number_of, numbered
from raylog.storage.stores.object_store import ObjectStore, Priority

LOOK_S: Final = 4.0
NOTICE_S: Final = LOOK_S + 1
HOLD_S: Final = 2
"""Whole seconds, and more than one, as S3 tells times in seconds."""
PATIENCE_S: Final = 12
"""For so long answers are waited for. Meanwhile a leader that knows nothing of this flushes by its usual interval."""
_ATTEMPTS: Final = 3
_POLL_S: Final = 0.25
_ANSWERS_PREFIX: Final = f"{MOMENT_PREFIX}kept/"
_BODY: Final = (b"\n",)
"""Only the objects' times say something."""


async def answer(store: ObjectStore, leader_id: LeaderId) -> None:
    """Vouch for the last ``HOLD_S``. Raises the store's errors."""
    await store.put(numbered(_ANSWERS_PREFIX, leader_id), _BODY, priority=Priority.LEADERSHIP)


async def common_moment(
    store: ObjectStore, leaders: Collection[LeaderId], clock: Clock
) -> tuple[int, frozenset[LeaderId]]:
    """A moment after the call, by the store's clock, and the leaders that vouch for it. Those that are down or at rest are not
    among them. Raises the store's errors."""
    for _ in range(_ATTEMPTS):
        asked_ms, answers = await ask(store, lambda answered: all(leader in answered for leader in leaders), clock)
        if not (answers := {leader: time_ms for leader, time_ms in answers.items() if leader in leaders}):
            return asked_ms + 1000 * PATIENCE_S, frozenset()
        moment_ms = min(answers.values()) - 1
        vouching = frozenset(leader for leader, time_ms in answers.items() if time_ms - 1000 * HOLD_S <= moment_ms)
        if len(vouching) == len(answers):
            break
    return moment_ms, vouching


async def ask(
    store: ObjectStore, is_enough: Callable[[Collection[LeaderId]], bool], clock: Clock
) -> tuple[int, Mapping[LeaderId, int]]:
    """The times of the question and of the leaders' answers, once these are enough or the patience is over. Raises the
    store's errors."""
    found: dict[str, int] = {}
    try:
        while True:
            if MOMENT_ASKED_KEY not in found:  # or somebody else who has asked is done, and has deleted it
                await store.put(MOMENT_ASKED_KEY, _BODY)
                asked_ms, until_s = (await store.head(MOMENT_ASKED_KEY)).modified_ms, clock.monotonic() + PATIENCE_S
            await clock.sleep(_POLL_S)
            found = {one.key: one.modified_ms async for one in store.list(MOMENT_PREFIX)}
            answers = {
                LeaderId(number_of(key)): time_ms
                for key, time_ms in found.items()
                if key.startswith(_ANSWERS_PREFIX) and time_ms >= asked_ms + 1000 * HOLD_S
            }
            if is_enough(answers) or clock.monotonic() >= until_s:
                return asked_ms, answers
    finally:
        with contextlib.suppress(RaylogError):  # what stays does no harm
            await store.delete([*found] or [MOMENT_ASKED_KEY])
