"""Reduces and overlaps the requests for a table's files. An object store takes tens of milliseconds for each request,
and charges for it, almost whatever its size."""

import logging
import re
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import Future
from contextlib import suppress
from functools import partial
from os import SEEK_END
from pkgutil import resolve_name
from typing import Any, Final, cast

import pyarrow as pa
from fsspec.caching import BaseCache  # type: ignore[import-untyped]
from fsspec.spec import AbstractBufferedFile  # type: ignore[import-untyped]
from pyarrow.fs import FileSystem, S3FileSystem
from pyiceberg.io import ARROW_FILE_IO, S3_RETRY_STRATEGY_IMPL, SCHEMA_TO_FILE_IO, FileIO, InputStream
from pyiceberg.io.pyarrow import PyArrowFile, PyArrowFileIO
from pyiceberg.utils.concurrent import ExecutorFactory

from raylog.model.runtime.logs import fields
from raylog.model.text.urls import redact
from raylog.tables.tasks import results

CONCURRENT_FILES: Final = 8
_WHOLE_FILE_BYTES: Final = 8 << 20
"""Up to this size, one request for a whole file is faster than several for its footer and some of its columns."""
_WRITE_BUFFER_BYTES: Final = 64 << 10
_UUID: Final = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}[^/]*$")
_TABLE_BUCKET: Final = re.compile(r"\w+://[^/]+--table-s3(/|$)")
"""Matches a location in Amazon S3 Tables. AWS reserves this suffix of bucket names."""
_LOG: Final = logging.getLogger(__name__)


class _Threads:
    width = CONCURRENT_FILES

    def start[T](self, work: Callable[[], T]) -> Future[T]:
        return cast("Future[T]", ExecutorFactory.get_or_create().submit(work))


def is_local(location: str) -> bool:
    """Return whether a file is on a disk. There, threads and large reads would only add a quarter to the CPU time."""
    return location.startswith("file:") or "://" not in location


def overlapped[T, R](work: Callable[[T], R], items: Iterable[T], location: str) -> Iterator[R]:
    """Yield ``work(item)`` for each item in order. At most ``CONCURRENT_FILES`` results are in progress or waiting.

    ``location`` is that of the table, or of one of its files. The work runs in pyiceberg's threads, so it must not
    wait for them, as this function and ``Target.write`` do.
    """
    if is_local(location):
        return map(work, items)
    return results(_Threads(), (partial(work, item) for item in items))


def allows_deletes(location: str) -> bool:
    """Return False for S3 Tables, which has no permission for deleting a file, and removes unused ones itself."""
    return _TABLE_BUCKET.match(location) is None


def delete_files(io: FileIO, paths: Iterable[str], location: str) -> bool:
    """Delete unused files of the table at ``location``, and return whether they are gone.

    A failure is only logged, because a leftover file is no reason to stop a table.
    """

    def delete(path: str) -> None:
        with suppress(FileNotFoundError):
            io.delete(path)

    if not allows_deletes(location):
        return False
    try:
        list(overlapped(delete, paths, location))
    except Exception as error:  # noqa: BLE001  (fsspec passes on each cloud SDK's own errors)
        about = fields(location=redact(location), error=redact(str(error)))
        _LOG.warning("failed to delete a table's unused files", extra=about)
        return False
    return True


def open_file(io: FileIO, path: str, whole_bytes: int | None = None) -> InputStream:
    """Open a file for random access. A file of up to ``whole_bytes`` is returned in memory, as a BufferReader."""
    if whole_bytes is None:
        whole_bytes = 0 if is_local(path) else _WHOLE_FILE_BYTES
    stream = io.new_input(path).open()
    if isinstance(stream, AbstractBufferedFile):  # adlfs would read 50 MiB beyond each column
        stream.cache = BaseCache(0, stream.cache.fetcher, stream.size)
    size = stream.seek(0, SEEK_END)
    stream.seek(0)
    if size > whole_bytes:
        return stream
    with stream:
        return pa.BufferReader(stream.read_buffer(size) if isinstance(stream, pa.NativeFile) else stream.read(size))


class BucketFileIO(PyArrowFileIO):  # type: ignore[misc]
    """Writes a small file to S3 with one request, instead of a multipart upload between two lookups."""

    def _initialize_fs(self, scheme: str, netloc: str | None = None) -> FileSystem:
        files = super()._initialize_fs(scheme, netloc)
        if not isinstance(files, S3FileSystem):
            return files
        # pyiceberg has no property for this option. Arrow reveals the others, except for retries, only to pickle.
        options = files.__reduce__()[1][0]
        if "allow_delayed_open" not in options:  # before pyarrow 21
            return files
        if strategy := self.properties.get(S3_RETRY_STRATEGY_IMPL):
            try:
                options["retry_strategy"] = resolve_name(strategy)()
            except ImportError, AttributeError:  # pyiceberg has warned of it
                return files
        return S3FileSystem(**options | {"allow_delayed_open": True})

    def new_output(self, location: str) -> PyArrowFile:
        scheme, netloc, path = self.parse_location(location, self.properties)
        return _Output(location, path, self.fs_by_scheme(scheme, netloc))


class _Output(PyArrowFile):  # type: ignore[misc]
    written_bytes: int | None = None

    def create(self, overwrite: bool = False) -> pa.NativeFile:
        is_unique = _UUID.search(self.location) is not None  # so there is no need to ask whether it exists
        return _Measured(super().create(overwrite or is_unique), self)

    def __len__(self) -> int:
        return int(super().__len__()) if self.written_bytes is None else self.written_bytes


class _Measured(pa.BufferedOutputStream):  # type: ignore[misc]
    """Tells a file its size. Arrow writes to a subclass of its own stream without calling Python."""

    def __init__(self, stream: Any, file: _Output) -> None:
        super().__init__(stream, _WRITE_BUFFER_BYTES)
        self._file = file

    def close(self) -> None:
        if not self.closed:
            size = self.tell()
            super().close()
            self._file.written_bytes = size


def prefer_bucket_file_io() -> None:
    """Have pyiceberg use ``BucketFileIO`` wherever it would choose its base class for S3 or Google Cloud Storage.

    The property ``py-io-impl`` would also apply to tables on Azure, which need fsspec. If the user or the catalog sets
    it, it still has priority.
    """
    own = f"{__name__}.{BucketFileIO.__name__}"
    for scheme in ("s3", "s3a", "s3n", "gs"):
        SCHEMA_TO_FILE_IO[scheme] = [own if name == ARROW_FILE_IO else name for name in SCHEMA_TO_FILE_IO[scheme]]
