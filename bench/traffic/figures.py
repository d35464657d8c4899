"""Convert a measurement to named figures. "Per byte", "per GB" and "per GiB" refer to the produced record values.

The bucket's figures cover the whole run, because object compaction works in bursts. All others cover the steady window.
"""

import os
from collections.abc import Iterator
from enum import StrEnum
from typing import Final

from bench.traffic.cases import MIB
from bench.traffic.load import nodes_of
from bench.traffic.measurement import Measurement
from bench.traffic.processes import Role
from bench.traffic.wire import Link, crossing_bytes
from raylog.lab.outcome import percentile
from raylog.model.config import ClusterConfig

_GIB: Final = 2**30
_LEADING_SHARE_MIN: Final = 0.01
"""A node that appends less than this share of the bytes is assumed to store only group offsets."""
_RELAY_WAYS: Final = (
    ("sent", "ring"),
    ("sent", "socket"),
    ("received", "wal"),
    ("received", "ring"),
    ("received", "socket"),
)
_Figures = Iterator[tuple[str, float]]


class Name(StrEnum):
    """The figures that the formula takes or predicts."""

    GATEWAYS = "gateways"
    LEADERS = "leaders of the topic"
    LEADER_NODES = "nodes with leaders"
    RATE = "produced, MiB/s"
    BATCH = "mean batch, bytes"
    READING_ZONES = "zones that read a partition"
    BETWEEN_ZONES = "between zones, per byte"
    TO_BUCKET = "to the bucket, per byte"
    FROM_BUCKET = "from the bucket, per byte"
    REWRITTEN = "rewritten by compaction, per byte"
    PUTS = "billed as PUT, per GiB"
    GETS = "billed as GET, per GiB"
    COMPACTION_CPU = "CPU of object compaction, s per GB rewritten"


def figures_of(seen: Measurement) -> dict[str, float]:
    return dict((*_setup(seen), *_bytes(seen), *_requests(seen), *_cpu(seen), *_latencies(seen)))


def _setup(seen: Measurement) -> _Figures:
    appended = (seen.counted.total("raylog_leader_appended_bytes_total", node=name) for name in nodes_of(seen.case))
    leader_nodes = sum(size > _LEADING_SHARE_MIN * seen.produced_bytes for size in appended)
    yield "nodes", seen.case.nodes
    yield Name.GATEWAYS, seen.processes[Role.GATEWAY]
    yield Name.LEADER_NODES, leader_nodes
    yield Name.LEADERS, leader_nodes * ClusterConfig().leaders_on(os.cpu_count() or 1)
    yield "offered, MiB/s", seen.case.mib_per_s
    yield Name.RATE, seen.whole_run_produced_bytes / seen.whole_run_seconds / MIB
    yield Name.BATCH, seen.batch_bytes
    yield Name.READING_ZONES, seen.reading_zones
    yield "records stored twice", seen.duplicates
    for api in ("Produce", "Fetch"):
        yield (
            f"clients' {api} requests per s",
            seen.counted.total("raylog_gateway_request_seconds_count", api=api) / seen.seconds,
        )


def _bytes(seen: Measurement) -> _Figures:
    yield Name.BETWEEN_ZONES, crossing_bytes(seen.link_bytes) / seen.produced_bytes
    whole_run, produced_bytes = seen.whole_run_link_bytes, seen.whole_run_produced_bytes
    for link in Link:
        if link in (Link.TO_BUCKET, Link.FROM_BUCKET):
            yield f"{link}, per byte", whole_run[link] / produced_bytes
        else:
            yield f"{link}, per byte", seen.link_bytes[link] / seen.produced_bytes
    yield Name.REWRITTEN, seen.whole_run_counted.total("raylog_leader_compacted_bytes_total") / produced_bytes
    yield "whole run: between zones, per byte", crossing_bytes(whole_run) / produced_bytes
    for direction, way in _RELAY_WAYS if seen.case.has_relay else ():
        size_bytes = seen.counted.total("raylog_gateway_relay_bytes_total", direction=direction, way=way)
        yield f"relay: {direction} by gateways, {way}, per byte", size_bytes / seen.produced_bytes


def _requests(seen: Measurement) -> _Figures:
    counted, gib = seen.whole_run_counted, seen.whole_run_produced_bytes / _GIB
    per_gib = {name: count / gib for name, count in sorted(counted.bucket_requests.items())}
    for name in (Name.PUTS, Name.GETS):
        yield name, sum(count for operation, count in per_gib.items() if _billed_as(operation) is name)
    for operation, count in per_gib.items():
        yield f"{operation}, per GiB", count
    put_s, puts = (
        counted.total(f"raylog_store_request_seconds_{end}", kind="put_if_absent") for end in ("sum", "count")
    )
    yield "mean conditional PUT, ms", 1000 * put_s / max(puts, 1)


def _billed_as(operation: str) -> Name | None:
    """S3 bills a listing, and each request of a multipart upload, as a PUT. Deletions are free."""
    if operation.startswith(("Delete", "Abort")):
        return None
    return Name.GETS if operation.startswith(("Get", "Head")) else Name.PUTS


def _cpu(seen: Measurement) -> _Figures:
    gb = seen.produced_bytes / 1e9
    yield "CPU, s per GB", sum(seen.cpu_s.values()) / gb
    for role in Role:
        yield f"CPU: {role}, s per GB", seen.cpu_s[role] / gb
    if rewritten_bytes := seen.whole_run_counted.total("raylog_leader_compacted_bytes_total"):
        yield Name.COMPACTION_CPU, seen.whole_run_cpu_s[Role.TASK] / rewritten_bytes * 1e9
    yield "CPU of the clients, s per GB", seen.clients_cpu_s / gb
    yield "CPU of MinIO, s per GB", seen.bucket_cpu_s / gb
    yield "machine busy, %", 100 * seen.machine_busy


def _latencies(seen: Measurement) -> _Figures:
    for name, latencies_s in (("produce", seen.produce_latencies_s), ("end to end", seen.end_to_end_latencies_s)):
        for percent in (50, 99):
            yield f"{name}: p{percent}, ms", 1000 * percentile(latencies_s, percent / 100)
