"""The requests for a table's files, as moto's S3 receives them, and the memory of reading those files."""

import pickle
import threading
from collections import Counter
from random import Random
from uuid import uuid4

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from fsspec.spec import AbstractBufferedFile
from pyiceberg.io import FSSPEC_FILE_IO, load_file_io
from pyiceberg.io.fsspec import FsspecFileIO
from werkzeug.test import Client

from raylog.tables.file_io import CONCURRENT_FILES, open_file, overlapped
from raylog.tables.upserts.parquet import Reader, reading, with_id
from tests.harness.moto_server import make_moto_server
from tests.harness.upserts import SAME, UpsertTable

pytestmark = pytest.mark.long
_HUNG_S = 30


class S3:
    def __init__(self, server):
        self.endpoint = f"http://127.0.0.1:{server.server_port}"
        self.login = {"s3.access-key-id": "vended", "s3.secret-access-key": "secret", "s3.session-token": "token"}
        self.properties = {"s3.endpoint": self.endpoint, "s3.region": "us-east-1", **self.login}
        self.requests, self.tokens = [], set()
        self.on_request = lambda method, path: None
        self._moto, server.app = server.app, self._serve
        Client(self._moto).put("/raylog", headers={"Host": "s3.amazonaws.com"})

    def _serve(self, environ, respond):
        self.requests.append((environ["REQUEST_METHOD"], environ["PATH_INFO"]))
        self.tokens.add(environ.get("HTTP_X_AMZ_SECURITY_TOKEN"))
        self.on_request(*self.requests[-1])
        return self._moto(environ, respond)

    def methods(self, suffix=""):
        return Counter(method for method, path in self.requests if path.endswith(suffix))


@pytest.fixture
def s3(monkeypatch):
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    server = make_moto_server(0)
    thread = threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True)
    thread.start()
    yield S3(server)
    server.shutdown()
    thread.join()
    server.server_close()


@pytest.fixture
def catalog(s3, open_catalog, tmp_path):
    properties = {"type": "sql", "uri": f"sqlite:///{tmp_path}/db", **s3.login}
    return open_catalog(f"s3://raylog/c?endpoint={s3.endpoint}", properties)[0]


def loaded(catalog):
    """Return a table with four data files of 20 rows, each with a delete file."""
    table = UpsertTable(catalog)
    table.stage(*([table.put(key, a=0) for key in range(first, 80, 4)] for first in range(4)))()
    table.commit(*(table.put(key, a=1) for key in range(4)))
    return table


def test_a_commit_transfers_each_file_once_and_several_at_a_time(s3, catalog):
    table = loaded(catalog)
    commit = table.stage([table.put(key, a=2) for key in range(40, 44)])
    barriers = {method: threading.Barrier(4, timeout=_HUNG_S) for method in ("GET", "PUT")}
    s3.on_request = lambda method, path: (
        path.endswith("deletes.parquet") and method != "HEAD" and barriers[method].wait()
    )
    s3.requests.clear()
    commit()
    assert not any(barrier.broken for barrier in barriers.values())
    assert s3.methods("deletes.parquet") == {"HEAD": 4, "GET": 4, "PUT": 4}
    assert s3.methods(".parquet") == {"HEAD": 9, "GET": 9, "PUT": 4}, "and the new data file, and four old ones"
    assert len(s3.requests) <= 45
    s3.on_request = lambda method, path: None
    assert table.rows() == {key: {"a": {0: 1, 10: 2}.get(key // 4, 0)} for key in range(80)}


@pytest.mark.parametrize("deletes", ["position", "copy-on-write"])
def test_rows_in_a_bucket_are_merged_inherited_and_truncated(catalog, deletes):
    table = UpsertTable(catalog, deletes)
    changes = [table.put(key, a=key) for key in range(36)]
    truncation = table.truncate()
    changes += [table.put(key, a=key) for key in range(36, 108)]
    table.stage(*(changes[first::12] for first in range(12)))()
    assert len(table.files.live) < 8
    table.commit(truncation, *(table.put(key, a=SAME, b="new") for key in range(96, 108)))
    assert table.rows() == {key: {"a": key} | ({"b": "new"} if key >= 96 else {}) for key in range(36, 108)}


def test_a_task_writes_a_small_file_with_one_request_and_the_catalogs_credentials(s3):
    path = f"s3://raylog/{uuid4()}.avro"
    output = pickle.loads(pickle.dumps(load_file_io(s3.properties, path))).new_output(path)
    with output.create() as stream:
        stream.write(b"12345")
    assert len(output) == 5
    assert (s3.methods(), s3.tokens) == ({"PUT": 1}, {"token"})


def test_a_failed_or_refused_write_raises(s3):
    io = load_file_io(s3.properties, "s3://raylog")
    with pytest.raises(OSError, match="bucket"), io.new_output(f"s3://missing/{uuid4()}").create() as stream:
        stream.write(b"1")
    output = io.new_output(f"s3://raylog/{uuid4()}/version-hint.text")
    output.create().close()
    with pytest.raises(FileExistsError):
        output.create()


def test_adjacent_columns_of_a_large_file_are_read_together(s3):
    schema = pa.schema(with_id(pa.field(f"c{number}", pa.int64()), number) for number in range(12))
    rows = pa.table(list(np.random.default_rng(1).integers(1 << 62, size=(12, 140_000))), schema=schema)
    io, path = load_file_io(s3.properties, "s3://raylog"), f"s3://raylog/{uuid4()}"
    with (output := io.new_output(path)).create() as stream:
        pq.write_table(rows, stream, 70_000)
    assert len(output) == len(io.new_input(path)) > 12 << 20
    s3.requests.clear()
    with reading(io, path) as reader:
        batches = [batch for _, batch in reader.batches(pa.schema(list(schema)[:4]))]
    assert pa.Table.from_batches(batches) == rows.select(range(4))
    assert s3.methods() == {"HEAD": 1, "GET": 3}, "the footer and two row groups"


def test_upserts_work_with_fsspec(open_catalog, tmp_path):
    table = loaded(open_catalog(str(tmp_path), {"py-io-impl": FSSPEC_FILE_IO, "warehouse": f"file://{tmp_path}"})[0])
    assert isinstance(table.table.io, FsspecFileIO)
    table.deletes = "copy-on-write"
    table.commit(table.delete(79))
    assert table.rows() == {key: {"a": int(key < 4)} for key in range(79)}


def test_fsspec_does_not_read_ahead():
    content, fetched = Random(1).randbytes(1_000), []

    class Blob(AbstractBufferedFile):
        def _fetch_range(self, start, end):
            fetched.append((start, end))
            return content[start:end]

    class Blobs:
        new_input = staticmethod(lambda path: Blobs)
        open = staticmethod(lambda: Blob(None, "blob", size=len(content)))

    with open_file(Blobs, "blob", 999) as stream:
        stream.seek(10)
        assert stream.read(5) == content[10:15]
    assert open_file(Blobs, "blob", 1_000).read() == content
    assert fetched == [(10, 15), (0, 1_000)]


def test_only_a_few_files_are_fetched_ahead_of_their_use():
    taken = []
    for number in overlapped(abs, (taken.append(one) or one for one in range(100)), "s3://raylog"):
        assert len(taken) == min(100, number + CONCURRENT_FILES)


@pytest.mark.parametrize("stored", [1, 1_000])
def test_batches_of_a_wide_sparse_table_are_small(stored):
    """The columns are null in the file, or were added to the table later."""
    schema = pa.schema(with_id(pa.field(f"c{number}", pa.int64()), number) for number in range(1_000))
    file = pa.BufferOutputStream()
    pq.write_table(pa.table([pa.nulls(8_192, pa.int64())] * stored, schema=pa.schema(list(schema)[:stored])), file)
    sizes = [(len(one), one.nbytes) for _, one in Reader(pa.BufferReader(file.getvalue()), "").batches(schema)]
    assert sum(rows for rows, _ in sizes) == 8_192
    assert max(size for _, size in sizes) < 33 << 20
