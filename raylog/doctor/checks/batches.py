"""Small batches: which producers send them, and how much CPU time they take."""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from typing import Final

from raylog.costs.measured import SMALL_OBJECT_BATCH
from raylog.doctor.facts import ClusterFacts
from raylog.doctor.findings import Finding, Severity, checks, count, quoted, size, some
from raylog.doctor.producer_advice import LINGER_S, batch_settings, library_of
from raylog.model.small_batches import SMALL_BYTES, SmallBatches, summarise

_BATCHES_HZ_MIN: Final = 500
"""Fewer small batches in the whole cluster take only a fraction of a CPU, so merging them would save no node."""
_BATCH_S: Final = sum(SMALL_OBJECT_BATCH) / 1e6
"""An object WAL's CPU time serves for all classes."""
_NAMED_MAX: Final = 5


@checks(ClusterFacts)
def small_batches(cluster: ClusterFacts) -> Iterator[Finding]:
    batches_hz = sum(one.batches_hz for one in cluster.small_batches)
    if batches_hz >= _BATCHES_HZ_MIN:
        summary = summarise(cluster.small_batches, _NAMED_MAX)
        yield Finding(
            severity=Severity.HINT,
            what=f"Producers send {batches_hz:,.0f} batches a second that are smaller than {size(SMALL_BYTES)}, which "
            f"takes an estimated {batches_hz * _BATCH_S:,.1f} CPUs.",
            evidence=" ".join(f"{_who(one)}: {_amount(one)}." for one in summary),
            advice=_advice(summary),
        )


def _who(one: SmallBatches) -> str:
    if one.client_id is None:
        return "Other producers"
    text = f"Client {quoted(one.client_id)}{' and others' if one.has_other_clients else ''}"
    if library := library_of(one.software, one.client_id):
        text += f" ({library})"
    if one.topic:
        text += f", topic {quoted(one.topic)}{' and others' if one.has_other_topics else ''}"
    return text


def _amount(one: SmallBatches) -> str:
    return (
        f"{one.batches_hz:,.0f} batches a second of {size(one.bytes_per_s / one.batches_hz)} on "
        f"{count(one.connections, 'connection')}, {one.batches_hz * _BATCH_S:,.2f} CPUs"
    )


def _advice(summary: Sequence[SmallBatches]) -> str:
    clients: defaultdict[str, dict[str, None]] = defaultdict(dict)
    for one in summary:
        if one.client_id is not None:
            remedy = f"set {batch_settings(library_of(one.software, one.client_id))}"
            if one.batches_hz / one.connections * LINGER_S < 1:
                remedy = f"use fewer producers, because each sends too rarely to fill a batch, and then {remedy}"
            clients[remedy][one.client_id] = None
    remedies = " ".join(f"For {some(list(names))}, {remedy}." for remedy, names in clients.items())
    return (
        f"{remedies} Lingering adds latency, and helps only if the application sends without waiting for each record. "
        "Records with keys also batch better on fewer partitions."
    )
