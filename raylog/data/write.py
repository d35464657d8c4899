"""Writes a dataset to a topic atomically, in one Kafka transaction.

Ray Data tasks first serialise all rows into records, which are staged in Ray's object store. The driver then begins the
transaction and produces the records. docs/internals/coordinators.md gives the reasons.
"""

import pickle
import re
import uuid
from collections.abc import Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Any, Final

import pyarrow as pa
import ray
from ray.data import Dataset
from ray.exceptions import RayTaskError

from raylog.client.cluster import Cluster
from raylog.client.transactional_producer import TIMEOUT_MS_MAX
from raylog.data.login import cluster_of
from raylog.data.write_rows import (
    TransactionWriter,
    ValueFormat,
    check_tombstone_column,
    check_value_format,
    records_of,
)
from raylog.model.errors import InvalidError
from raylog.model.runtime.extras import require_avro

if TYPE_CHECKING:
    from raylog.data.avro_rows import AvroFormat

_TIMEOUT_MS_MIN: Final = 60_000
"""The base transaction timeout. It is short because a crashed driver blocks read_committed consumers until it
expires."""
_BYTES_PER_MS: Final = 5_000
"""The lowest expected produce throughput, used to extend the transaction timeout for large datasets."""
_INVALID_ERROR_PATTERN: Final = re.compile(rf"^{InvalidError.__module__}\.InvalidError: (.+)$", re.MULTILINE)
"""Extracts the message of an InvalidError from a failed task, for which Ray keeps only the error text."""
_METADATA_COLUMN: Final = "metadata"
"""Holds a staged table's metadata in its first row. When Ray merges tables, it keeps only the first one's metadata."""


def write_topic(
    ds: Dataset,
    topic: str,
    *,
    key: str | None = None,
    value_format: ValueFormat = None,
    tombstone_column: str | None = None,
    schema_registry: str | None = None,
    bootstrap_servers: str | Sequence[str] | None = None,
    client_config: Mapping[str, str] | None = None,
) -> None:
    """Write a dataset to a topic in one transaction, preserving the order of rows with the same key.

    A binary ``value`` column is written unchanged, with the ``headers`` and ``timestamp`` columns. So is a text
    ``value`` column beside only the columns that ``read_topic`` returns. Beside those, the objects of
    ``values="json"`` are written as JSON. Any other row becomes a JSON object. To choose explicitly, set
    ``value_format``:

    - ``"text"``: the ``value`` column, unchanged.
    - ``"json"``: the whole row as a JSON object, without headers, and with the time of the write.
    - ``"json_value"``: the ``value`` column as JSON. This reverses ``read_topic(values="json")``.
    - ``"json_fields"``: a JSON object of all columns except the record's own, such as ``offset`` and ``headers``. This
      reverses a read with an Arrow schema.
    - ``"avro"``: the same columns, with the latest schema of the subject ``TOPIC-value``. The schema comes from the
      cluster's registry, or from the URL in ``schema_registry``.

    ``key`` names the column that supplies the record key. A row whose column ``_tombstone`` is true becomes a
    tombstone, and that column is not written. ``tombstone_column`` names another such column, which must exist.
    ``client_config`` holds librdkafka settings, including credentials.

    A ``timestamp`` column holds times, in UTC unless they have a time zone. Beside a binary ``value``, it may also hold
    whole Unix milliseconds of the years 1980 to 2099. If it is missing, null or 0, the record gets the time of the
    write. Any other value, such as seconds or text, fails the write, and so does a time that the topic rejects.

    Raises RetryError, InvalidError or any error from computing the dataset. After an error nothing has been committed,
    unless the message says that the outcome is unknown.
    """
    cluster = cluster_of(bootstrap_servers, client_config)
    options = OutputFormat(cluster, value_format, tombstone_column, schema_registry).options_for(topic)
    records = staged(ds, key, options if tombstone_column is None else {**options, "needs_tombstone_column": True})
    timeout_ms = min(_TIMEOUT_MS_MIN + records.size_bytes() // _BYTES_PER_MS, TIMEOUT_MS_MAX)
    writer = TransactionWriter(cluster, f"{topic}:{uuid.uuid4()}", timeout_ms=timeout_ms)
    writer.write(lambda: tables({topic: records}))


class OutputFormat:
    """A job's arguments that say how rows become records."""

    def __init__(
        self, cluster: Cluster, value_format: ValueFormat, tombstone_column: str | None, schema_registry: str | None
    ) -> None:
        check_value_format(value_format)
        check_tombstone_column(tombstone_column)
        self._cluster = cluster
        self._value_format = value_format
        self._tombstone_column = tombstone_column
        self._schema_registry = schema_registry
        self._avro: dict[str, AvroFormat] = {}
        """Each topic's schema, which stays the same while a stream runs."""

    def options_for(self, topic: str) -> dict[str, Any]:
        """Return the arguments of ``records_of`` for an output topic. Raises InvalidError if the topic or its schema
        does not exist, so that no time is wasted computing its dataset."""
        self._cluster.metadata(topic)
        if self._value_format == "avro" and topic not in self._avro:
            require_avro()
            from raylog.data.avro_rows import AvroFormat

            self._avro[topic] = AvroFormat.of(topic, self._schema_registry, self._cluster)
        return {
            "value_format": self._avro.get(topic, self._value_format),
            "tombstone_column": self._tombstone_column,
        }


def staged(ds: Dataset, key: str | None, format_options: Mapping[str, Any] | None = None) -> Dataset:
    """Compute the dataset and serialise its rows into Kafka records, in order, ready to be produced.

    Returns a materialised dataset of those records, held in Ray's object store. Errors from computing ``ds`` propagate.
    """
    if not isinstance(ds, Dataset):
        raise InvalidError(
            f"Only a Ray Dataset can be written to a topic, not a {type(ds).__name__} object: await or call it first, "
            "or pass its rows to ray.data.from_items."
        )
    if not isinstance(key, str | None):
        raise InvalidError(
            f"key= takes the name of a column, not a {type(key).__name__} object: add the keys as a column."
        )

    def serialise(rows: pa.Table) -> pa.Table:
        table = records_of(rows, key, **(format_options or {}))
        metadata = [pickle.dumps(table.schema.metadata or {}), *[None] * (len(table) - 1)][: len(table)]
        return table.replace_schema_metadata().append_column(_METADATA_COLUMN, pa.array(metadata, pa.binary()))

    options = ds.context.execution_options
    was_ordered, options.preserve_order = options.preserve_order, True
    records = ds.map_batches(serialise, batch_size=None, batch_format="pyarrow", zero_copy_batch=True)
    try:
        kept: Dataset = records.materialize()
        return kept
    except RayTaskError as error:
        if found := _INVALID_ERROR_PATTERN.search(str(error)):
            raise InvalidError(found[1]) from error
        raise
    finally:
        options.preserve_order = was_ordered


def tables(records: Mapping[str, Dataset]) -> Iterator[tuple[str, pa.Table]]:
    """Yield (topic, Arrow table) for each non-empty block of the datasets in ``records``, from Ray's object store."""
    for topic, blocks in records.items():
        for block in blocks.to_arrow_refs():
            if len(table := ray.get(block)):  # Ray passes an empty block on without serialising it
                parts = map(pickle.loads, table[_METADATA_COLUMN].drop_null().to_pylist())
                metadata = {name: value for part in parts for name, value in part.items()}
                yield topic, table.drop_columns(_METADATA_COLUMN).replace_schema_metadata(metadata)
