"""Shows a backup as of its last complete copy while an update is unfinished.

An update adds slots and checkpoints to several logs that refer to each other, so no order of writes keeps a backup
consistent. The update therefore first records where each log ended (``CopyRecord.complete``), and takes effect with the
single PUT that removes this field. Until then, tools read the backup through this view, and a cluster's first start
deletes the hidden objects (``raylog.backup.first_start``).
"""

from collections.abc import AsyncIterator, Mapping
from contextlib import aclosing

from raylog.model.errors import CorruptError, InvalidError, NewerFormatError, NotFoundError
from raylog.storage.identity import CopyRecord, LogEnd, read_copy_record, read_identity
from raylog.storage.keys import ObjectKind, object_name
from raylog.storage.stores.object_store import ObjectMeta, ObjectStore, Request, Send, StoreWrapper


def is_beyond(ends: Mapping[str, LogEnd], key: str) -> bool:
    """Return whether ``key`` is a slot or checkpoint after the end of its log. A log without an end is empty."""
    name = object_name(key)
    end = ends.get(name.log, LogEnd(0, 0))
    if name.kind is ObjectKind.CHECKPOINT:
        return name.number > end.checkpoint
    return name.kind is ObjectKind.SLOT and name.number > end.slot


async def is_unfinished(store: ObjectStore, record: CopyRecord) -> bool:
    """Return whether the slots and checkpoints beyond ``record.complete`` are those of an unfinished copy.

    They are a cluster's own if it has given the bucket an id without opening the record. The copy then began while that
    cluster was starting. Raises CorruptError and RetryError.
    """
    if record.complete is None:
        return False
    return record.is_opened or (await read_identity(store)).bucket_id in ("", record.source.bucket_id)


def unfinished_copy_error(store: ObjectStore) -> InvalidError:
    return InvalidError(
        f"There is no Raylog cluster in {store.url} yet, because the first copy into it has not finished: repeat "
        "'raylog store copy'."
    )


class BackupView(StoreWrapper):
    """Hides an unfinished update from listings and HEAD requests, through which readers find a log's objects. These
    raise InvalidError if no copy has been completed. Any other bucket is shown as it is, for one extra request."""

    def __init__(self, inner: ObjectStore) -> None:
        super().__init__(inner)
        self._is_complete = False

    async def list(self, prefix: str, *, start_after: str = "") -> AsyncIterator[ObjectMeta]:
        ends = await self._ends()
        async with aclosing(self._inner.list(prefix, start_after=start_after)) as listed:  # type: ignore[type-var]
            async for found in listed:
                if ends is None or not is_beyond(ends, found.key):
                    yield found

    async def _request[T](self, request: Request, send: Send[T]) -> T:
        if request.kind == "head" and (ends := await self._ends()) is not None and is_beyond(ends, request.key):
            raise NotFoundError(f"{request.key} is not part of the last complete copy in {self.url}.")
        return await send(self._inner)

    async def _ends(self) -> Mapping[str, LogEnd] | None:
        if self._is_complete:
            return None
        try:
            record = await read_copy_record(self._inner)
            ends = record.complete if record is not None and await is_unfinished(self._inner, record) else None
        except NewerFormatError:
            raise
        except CorruptError:
            ends = None  # 'raylog store check' must be able to read a damaged bucket
        if ends is None:
            self._is_complete = True
            return None
        if not ends:
            raise unfinished_copy_error(self)
        return ends
