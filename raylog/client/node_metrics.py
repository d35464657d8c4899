"""Reads the metrics of nodes: from their ``/metrics``, or from the files in which the roles of this machine count."""

from collections import defaultdict
from collections.abc import Iterable
from pathlib import Path
from typing import TYPE_CHECKING, Final

from raylog.model.errors import InvalidError, RetryError

if TYPE_CHECKING:
    from prometheus_client.samples import Sample

METRICS: Final = "http://127.0.0.1:9404/metrics"
"""Where 'raylog serve' has them by default."""
STORE_REQUESTS: Final = "raylog_store_requests_total"
_TIMEOUT_S: Final = 5


def read_samples(url: str) -> "list[Sample]":
    """Return all samples. Raises RetryError if nobody answers, and InvalidError for what is no page of Raylog's."""
    if not url.startswith(("http://", "https://")):
        raise InvalidError(f"'{url}' is not an address of metrics: write it as {METRICS}.")
    samples = page_samples(url, _TIMEOUT_S)
    if all(sample.name != STORE_REQUESTS for sample in samples):
        raise InvalidError(f"{url} has no metrics of Raylog: name a node's address with --metrics, such as {METRICS}.")
    return samples


def page_samples(url: str, timeout_s: float) -> "list[Sample]":
    """Return the samples of any page. Raises RetryError."""
    import urllib.request
    from http.client import HTTPException

    from prometheus_client.parser import text_string_to_metric_families

    try:
        with urllib.request.urlopen(url, timeout=timeout_s) as page:
            families = text_string_to_metric_families(page.read().decode())
            return [sample for family in families for sample in family.samples]
    except (OSError, HTTPException, ValueError) as error:
        reason = getattr(error, "reason", error)
        why = getattr(reason, "strerror", None) or reason
        raise RetryError(f"{url} does not give a node's metrics ({why}): name its address with --metrics.") from error


def folder_samples(folder: Path) -> "list[Sample]":
    """Add up all roles that have ever counted in the folder, dead ones too. That costs the roles nothing. Raises RetryError."""
    from prometheus_client import CollectorRegistry
    from prometheus_client.multiprocess import MultiProcessCollector

    try:
        families = MultiProcessCollector(CollectorRegistry(), path=str(folder)).collect()
    except (OSError, ValueError) as error:
        raise RetryError(f"{folder} has no metrics that can be read: {error}.") from error
    return [sample for family in families for sample in family.samples]


def sums(samples: "Iterable[Sample]", name: str, by: str, **labels: str) -> dict[str, float]:
    """Add up a metric by one of its labels. ``labels`` choose series."""
    found: defaultdict[str, float] = defaultdict(float)
    for sample in samples:
        if sample.name == name and labels.items() <= sample.labels.items():
            found[sample.labels[by]] += sample.value
    return dict(found)
