"""Implements ``read_topic``, which reads topics as a Ray Data dataset."""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from types import EllipsisType
from typing import Any

import ray
from ray.data import Dataset

from raylog.bucket.record_table import SCHEMA
from raylog.data.arguments import check_arguments
from raylog.data.login import cluster_of
from raylog.data.read_plan import Bound, ReadOffsets, plan_read, resolve
from raylog.data.registered import Registered
from raylog.data.topic_datasource import TopicDatasource
from raylog.data.values import Form, Misfits, Values
from raylog.data.write_rows import TOMBSTONE_COLUMN, check_tombstone_column
from raylog.model.errors import InvalidError
from raylog.model.settings.topic_config import FROM_REGISTRY


def read_topic(
    topic: str | Sequence[str],
    *,
    start: Bound = "earliest",
    end: Bound = "latest",
    columns: Collection[str] | None = None,
    values: Form = "bytes",
    misfits: Misfits = "raise",
    tombstone_column: str | EllipsisType | None = ...,
    schema_registry: str | None = None,
    follow_renames: bool | None = None,
    read_committed: bool = True,
    bootstrap_servers: str | Sequence[str] | None = None,
    client_config: Mapping[str, str] | None = None,
    bucket: str | None = None,
    **read_args: Any,
) -> Dataset:
    """Read one or more topics as a dataset, from ``start`` up to ``end`` (exclusive). The offsets are fixed by this
    call.

    The columns are topic, partition, offset, timestamp, key, value and headers. Pass ``columns`` to select a subset.

    - ``start`` and ``end``: ``"earliest"``, ``"latest"``, a time, one offset for all partitions, or ``{topic:
      {partition: offset}}``. As for Kafka consumers, a time selects the first record at or after that time. It can be a
      string such as ``"2026-12-01"``, ``"10 minutes ago"`` or ``"PT10M"``, a date or a datetime, and is in UTC unless
      it has a time zone. One negative offset counts back from the end of each partition. A ``start`` of -2 or -1001
      is refused, because Kafka gives these another meaning, and so is a Unix time. In a mapping, only those two
      negative offsets are valid. They stand for the partition's beginning, so you can pass ``OFFSET_BEGINNING`` or a
      new group's committed offsets. Partitions that it omits are read from their beginning, or to their end.
    - ``values``: how to decode record values. Pass ``"bytes"``, ``"text"``, ``"json"`` for Python objects, an Arrow
      schema for JSON objects, or an Avro schema (JSON or a ``dict``) for Avro values. A schema's fields become columns
      that replace ``value``. With ``"registry"``, each record carries the id of an Avro, Protobuf or JSON schema.
    - ``misfits``: what to do with a record whose value cannot be decoded. ``"raise"`` fails the read, ``"drop"`` skips
      the record, and ``"column"`` keeps the raw value in a ``misfit`` column.
    - ``tombstone_column``: the name of a boolean column to add, which is true for tombstones, or None for no column. By
      default, a read with ``"json"`` or a schema adds ``_tombstone``, which every write turns back into tombstones.
    - ``schema_registry``: the URL of an external schema registry, optionally with a user name and password. The
      default is the cluster's built-in registry.
    - ``follow_renames``: how ``values="registry"`` reads records of older Avro and Protobuf schemas. By default, it
      recognises renamed fields by their aliases or numbers, and gives missing fields their defaults. False matches
      fields by name, and leaves missing ones null.
    - ``read_committed``: skip aborted transactions and stop before the first open transaction.
    - ``bootstrap_servers`` and ``client_config``: the cluster's address, and librdkafka settings such as credentials.
      They default to ``RAYLOG_BOOTSTRAP_SERVER`` and ``RAYLOG_PROPERTIES``, as for the ``raylog`` command.
    - ``bucket``: the URL of the cluster's bucket. Needed only if the cluster does not report it to this user.
    - ``read_args``: passed to ``ray.data.read_datasource``, for example ``override_num_blocks``. A name that Ray
      does not know raises TypeError.

    Raises InvalidError if an argument is invalid or the user is not authorised to read a topic, and RetryError if the
    cluster or the bucket is unreachable.
    """
    check_arguments(read_args, read_topic)
    topics = topic_names(topic)
    wanted = [name for name in SCHEMA.names if columns is None or name in columns]
    if unknown := set(columns or ()).difference(SCHEMA.names):
        raise InvalidError(f"Records have no column '{min(unknown)}': choose from {', '.join(SCHEMA.names)}.")
    if not isinstance(follow_renames, bool | None):
        raise InvalidError(f"Invalid follow_renames={follow_renames!r}: use True or False.")
    if tombstone_column is ...:
        is_raw = isinstance(values, str) and values in ("bytes", "text")  # a null value is then unambiguous
        tombstone_column = None if is_raw or "value" not in wanted else TOMBSTONE_COLUMN
    check_tombstone_column(tombstone_column)
    if tombstone_column is not None and "value" not in wanted:
        raise InvalidError("tombstone_column= needs the records' values: add 'value' to columns.")
    cluster = cluster_of(bootstrap_servers, client_config)
    if isinstance(values, str) and values in FROM_REGISTRY:
        values = Registered.of(topics, schema_registry, cluster, follow_renames=follow_renames is not False)
    elif follow_renames:
        raise InvalidError("follow_renames=True needs each record's own schema: pass values='registry', or omit it.")
    shown = Values(values, misfits, set(wanted) - {"value"}, tombstone_column)
    offsets = resolve(cluster, topics, start, end, read_committed=read_committed)
    if not ray.is_initialized():
        ray.init()
    plan = plan_read(cluster, offsets, bucket, read_committed=read_committed)
    # Pass a copy of the cluster object, so that the dataset does not keep a client connection open.
    source = TopicDatasource(replace(cluster), plan, wanted, shown, read_committed=read_committed)
    dataset: Any = ray.data.read_datasource(source, **read_args)
    dataset._raylog_offsets = ReadOffsets(start=offsets.start, end=offsets.end)
    return dataset  # type: ignore[no-any-return]


def topic_names(topic: str | Sequence[str]) -> list[str]:
    return [topic] if isinstance(topic, str) else list(dict.fromkeys(topic))


def offsets_of(dataset: Dataset) -> ReadOffsets:
    """Return the start and end offsets of a dataset from ``read_topic``. Raises InvalidError for a derived dataset."""
    offsets: ReadOffsets | None = getattr(dataset, "_raylog_offsets", None)
    if offsets is None:
        raise InvalidError(
            "This dataset carries no offsets: pass offsets_of the dataset that read_topic returned, or a window's "
            "dataset, not one derived from it."
        )
    return offsets
