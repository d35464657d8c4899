"""How all logs are cut at one moment, though leaders with a WAL beside the bucket flush when they like. None gets a request.

1. Whoever wants such a moment puts ``moment/asked``. Each leader looks for that now and then.
2. The moment is ``NOTICE_S`` after that object's time, by the controller's clock. Each leader ends a slot just before it, and
   shows nothing of later slots until it has surely passed (``raylog.leader.moments``).
3. Once that slot is durable, the leader answers with its number, and with the end of the metadata log at the moment.

So the logs up to these ends have all that was acknowledged before the moment, and nothing that was sent after it. A leader that
does not answer has to have written nothing since the question. Clocks that disagree make leaders miss the moment, and no more.
"""

import contextlib
import json
from collections.abc import Callable, Collection, Mapping
from typing import Final, NamedTuple

from raylog.model.clock import Clock
from raylog.model.errors import NotFoundError, RaylogError
from raylog.model.ids import LeaderId
from raylog.storage.in_parallel import in_parallel
from raylog.storage.keys import MOMENT_ASKED_KEY, MOMENT_PREFIX, number_of, numbered
from raylog.storage.stores.object_store import ObjectMeta, ObjectStore, Priority

LOOK_S: Final = 4
NOTICE_S: Final = LOOK_S + 2
"""One second more for S3's coarse times, and one for the controller's clock."""
PATIENCE_S: Final = 12
"""For so long answers are waited for. Meanwhile a leader that knows nothing of this flushes by its usual interval."""
_POLL_S: Final = 0.25
_ANSWERS_AT_ONCE: Final = 16
_ANSWERS_PREFIX: Final = f"{MOMENT_PREFIX}kept/"


class Answer(NamedTuple):
    """A leader has flushed for the question of ``asked_ms``. The slots are the last before the moment. None: it missed that."""

    asked_ms: int
    slot: int | None = None
    metadata_slot: int | None = None


class Answered(NamedTuple):
    question: ObjectMeta
    answers: Mapping[LeaderId, Answer]
    until_ms: int
    """When the wait for them ended, by the store's clock."""


async def put_answer(store: ObjectStore, leader_id: LeaderId, answer: Answer) -> None:
    """Raises the store's errors."""
    body = json.dumps(answer._asdict()).encode()
    await store.put(numbered(_ANSWERS_PREFIX, leader_id), [body], priority=Priority.LEADERSHIP)


async def ask(store: ObjectStore, is_enough: Callable[[Collection[LeaderId]], bool], clock: Clock) -> Answered:
    """Returns once the leaders that have answered are enough or the patience is over. Raises the store's errors."""
    await _wait_for_others(store, clock)
    found: dict[str, ObjectMeta] = {}
    read: dict[ObjectMeta, Answer] = {}

    async def read_one(listed: ObjectMeta) -> None:
        with contextlib.suppress(NotFoundError, ValueError, TypeError):  # then it is no answer
            read[listed] = Answer(**json.loads(await store.get(listed.key)))

    try:
        while True:
            if not found:  # or somebody else who has asked at the same time is done
                await store.put(MOMENT_ASKED_KEY, [b"\n"])
                until_s = clock.monotonic() + PATIENCE_S
            await clock.sleep(_POLL_S)
            found = {one.key: one async for one in store.list(MOMENT_PREFIX)}
            try:
                question = await store.head(MOMENT_ASKED_KEY)  # as leaders do: a listing may have finer times
            except NotFoundError:
                found = {}
                continue
            new = [one for one in found.values() if one.key.startswith(_ANSWERS_PREFIX) and one not in read]
            await in_parallel(read_one, new, at_once=_ANSWERS_AT_ONCE)
            answers = {
                LeaderId(number_of(listed.key)): answer
                for listed, answer in read.items()
                if answer.asked_ms == question.modified_ms
            }
            if is_enough(answers):
                return Answered(question, answers, max(one.modified_ms for one in found.values()))
            if clock.monotonic() >= until_s:
                return Answered(question, answers, question.modified_ms + 1000 * PATIENCE_S)
    finally:
        with contextlib.suppress(RaylogError):  # what stays does no harm
            await store.delete([*found] or [MOMENT_ASKED_KEY])


async def _wait_for_others(store: ObjectStore, clock: Clock) -> None:
    """Leaders answer one question at a time."""
    with contextlib.suppress(NotFoundError):
        for _ in range(int(PATIENCE_S / _POLL_S)):
            if clock.wall_ms() - (await store.head(MOMENT_ASKED_KEY)).modified_ms > 1000 * PATIENCE_S:
                return
            await clock.sleep(_POLL_S)
