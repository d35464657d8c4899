"""``read_topic``: topics as a data set of Ray Data."""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from typing import Any

import ray
from ray.data import Dataset

from raylog.bucket.record_table import SCHEMA
from raylog.data.login import cluster_of
from raylog.data.read_plan import Bound, ReadOffsets, plan_read, resolve
from raylog.data.topic_datasource import TopicDatasource
from raylog.data.values import Form, Misfits, RegisteredAvro, Values
from raylog.model.errors import InvalidError


def read_topic(
    topic: str | Sequence[str],
    *,
    start: Bound = "earliest",
    end: Bound = "latest",
    columns: Collection[str] | None = None,
    values: Form = "bytes",
    misfits: Misfits = "raise",
    schema_registry: str | None = None,
    read_committed: bool = True,
    bootstrap_servers: str | Sequence[str] | None = None,
    client_config: Mapping[str, str] | None = None,
    bucket: str | None = None,
    **read_args: Any,
) -> Dataset:
    """The records of one or more topics, from ``start`` up to ``end`` (exclusive) as they are now.

    The columns are topic, partition, offset, timestamp, key, value and headers, unless ``columns`` names some of them.

    - ``start`` and ``end``: ``"earliest"``, ``"latest"``, a time, an offset for all partitions, or ``{topic: {partition:
      offset}}``. A time means the first record at or after it, as for Kafka's consumers. It is text such as ``"2026-12-01"``, a
      date or a datetime, in UTC unless it names a zone.
    - ``values``: ``"bytes"``, ``"text"``, ``"json"`` for Python objects, or an Arrow schema for JSON objects. The schema's fields
      then become columns in the place of ``value``. An Avro schema, as JSON or as a ``dict``, does the same for values in Avro.
      With ``"avro"`` each value names its schema in ``schema_registry``.
    - ``misfits``: what becomes of records whose values are not such: ``"raise"``, ``"drop"``, or ``"column"``, which keeps the
      values in a column ``misfit``.
    - ``schema_registry``: the URL of a registry such as Confluent's. It may have a user and a password.
    - ``bootstrap_servers`` and ``client_config``: the cluster, and librdkafka's settings for the login. Otherwise those of the
      ``raylog`` command count: ``RAYLOG_BOOTSTRAP_SERVER`` and ``RAYLOG_PROPERTIES``.
    - ``bucket``: the cluster's bucket, if it does not tell this login where that is.
    - ``read_args`` go to ``ray.data.read_datasource``, such as ``override_num_blocks``.

    Raises InvalidError, in one sentence with the remedy, for wrong arguments and if the login may not read a topic. Raises
    RetryError if the cluster or the bucket cannot be reached.
    """
    topics = [topic] if isinstance(topic, str) else list(dict.fromkeys(topic))
    wanted = [name for name in SCHEMA.names if columns is None or name in columns]
    if unknown := set(columns or ()).difference(SCHEMA.names):
        raise InvalidError(f"Records have no column '{min(unknown)}': they have {', '.join(SCHEMA.names)}.")
    if values == "avro":
        values = RegisteredAvro.of(topics, schema_registry)
    shown = Values(values, misfits, set(wanted) - {"value"})
    cluster = cluster_of(bootstrap_servers, client_config)
    offsets = resolve(cluster, topics, start, end, read_committed=read_committed)
    if not ray.is_initialized():
        ray.init()
    plan = plan_read(cluster, offsets, bucket, read_committed=read_committed)
    # The data set gets a copy of the cluster, so that it keeps no client connected.
    source = TopicDatasource(replace(cluster), plan, wanted, shown, read_committed=read_committed)
    dataset: Any = ray.data.read_datasource(source, **read_args)
    dataset._raylog_offsets = offsets
    return dataset  # type: ignore[no-any-return]


def offsets_of(dataset: Dataset) -> ReadOffsets:
    """The offsets of a data set that ``read_topic`` has returned. Those that are made from it do not know them."""
    return dataset._raylog_offsets  # type: ignore[attr-defined,no-any-return]
