"""Measures the CPU time of validating small records, as a share of the CPU time that the cost estimate assumes for the
same batches, and writes the table in docs/internals/writes.md."""

import json
import os
import sys
import time
from random import Random

from bench.harness import frame
from raylog.actors.settings import worker_environment
from raylog.costs.measured import MEDIAN
from raylog.model.limits.units import KIB
from raylog.protocol.batches.batch import read_header
from raylog.protocol.batches.batch_checks import validate_records
from raylog.protocol.batches.compression import CODEC_NAMES
from raylog.protocol.batches.records import Record, compressed, encode_batch

BATCHES, ROUNDS = 8, 20


def _event(rng: Random, number: int) -> Record:
    """Return a record with about 100 bytes of JSON."""
    fields = {
        "order_id": 10**7 + number,
        "customer": f"customer-{rng.randrange(10**5)}",
        "status": rng.choice(("created", "paid", "shipped", "returned")),
        "trace": f"{rng.getrandbits(48):012x}",
    }
    return Record(value=json.dumps(fields).encode(), timestamp_ms=number // 100)


def _batch(rng: Random, count: int, codec: int) -> bytes:
    return compressed(encode_batch([_event(rng, number) for number in range(count)]), codec)


def _cpu_s(batches: list[bytes]) -> float:
    began_s = time.process_time()
    for batch in batches:
        validate_records(batch, read_header(batch), keeps_times=True, plain_bytes_max=16 * len(batch))
    return (time.process_time() - began_s) / len(batches)


def _priced_s(size_bytes: float) -> float:
    """Return the CPU time of gateways, leaders and one object compaction for a batch."""
    roles = MEDIAN.roles("object")
    roles_s = roles.gateway.batch_s(size_bytes) + roles.leader.batch_s(size_bytes)
    return roles_s + MEDIAN.compaction_gb_s * size_bytes / 1e9


def validation(batch_kib: int = 64) -> frame.Table:
    """Measure the CPU time of validating every record, in batches of this size after compression."""
    assert batch_kib > 0, "--batch-kib must be positive."
    rng = Random(1)
    table = [["Codec", "Records", "Priced CPU time", "Validation", "Share"]]
    for codec, name in CODEC_NAMES.items():
        count = 1000 * batch_kib * KIB // len(_batch(rng, 1000, codec))
        batches = [_batch(rng, count, codec) for _ in range(BATCHES)]
        size_bytes = sum(map(len, batches)) / BATCHES
        cpu_s, priced_s = min(_cpu_s(batches) for _ in range(ROUNDS)), _priced_s(size_bytes)
        times = (f"{1000 * each:.2f} ms" for each in (priced_s, cpu_s))
        table.append([name, f"{count:,}", *times, f"{cpu_s / priced_s:.1%}"])
    return table


if __name__ == "__main__":
    settings = worker_environment("")
    if not settings.items() <= os.environ.items():  # the memory allocators read a gateway's settings only at the start
        os.execve(sys.executable, sys.orig_argv, os.environ | settings)
    frame.run(validation)
