"""Reads node metrics, either from a ``/metrics`` endpoint or from the metrics files of this machine's processes."""

from collections import defaultdict
from collections.abc import Iterable
from pathlib import Path
from typing import TYPE_CHECKING, Final

from raylog.model.errors import InvalidError, RetryError

if TYPE_CHECKING:
    from prometheus_client.samples import Sample

METRICS: Final = "http://127.0.0.1:9404/metrics"
"""The default metrics URL of 'raylog serve'."""
STORE_REQUESTS: Final = "raylog_store_requests_total"
_TIMEOUT_S: Final = 5


def read_samples(url: str) -> list[Sample]:
    """Scrape a Raylog node. Raises RetryError if the request fails, and InvalidError if the URL is not a Raylog metrics
    endpoint."""
    if not url.startswith(("http://", "https://")):
        raise InvalidError(f"'{url}' is not a metrics URL: write it as {METRICS}.")
    samples = page_samples(url, _TIMEOUT_S)
    if all(sample.name != STORE_REQUESTS for sample in samples):
        raise InvalidError(
            f"{url} has no Raylog metrics: specify a node's metrics URL with --metrics, such as {METRICS}."
        )
    return samples


def page_samples(url: str, timeout_s: float) -> list[Sample]:
    """Scrape any Prometheus endpoint. Raises RetryError."""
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
        raise RetryError(
            f"Cannot read metrics from {url} ({why}): check that node, or give another URL with --metrics."
        ) from error


def folder_samples(folder: Path) -> list[Sample]:
    """Aggregate the metrics files in a folder, including those of exited processes. This puts no load on the processes.
    Raises RetryError."""
    from raylog.model.runtime.metric_files import merged_metrics

    if not folder.is_dir():
        raise RetryError(f"Cannot read metrics from {folder}: it is not a directory.")
    return [sample for family in merged_metrics(folder) for sample in family.samples]


def sums(samples: Iterable[Sample], name: str, by: str, **labels: str) -> dict[str, float]:
    """Sum the series of a metric that match ``labels``, grouped by the label ``by``."""
    found: defaultdict[str, float] = defaultdict(float)
    for sample in samples:
        if sample.name == name and labels.items() <= sample.labels.items():
            found[sample.labels[by]] += sample.value
    return dict(found)
