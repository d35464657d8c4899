"""Reads a node's ``/metrics``."""

from typing import TYPE_CHECKING, Final

from raylog.model.errors import InvalidError, RetryError

if TYPE_CHECKING:
    from prometheus_client.samples import Sample

METRICS: Final = "http://127.0.0.1:9404/metrics"
"""Where 'raylog serve' has them by default."""
_TIMEOUT_S: Final = 5


def read_samples(url: str) -> "list[Sample]":
    """Return all samples. Raises RetryError if nobody answers, and InvalidError for what is no page of Raylog's."""
    import urllib.request
    from http.client import HTTPException

    from prometheus_client.parser import text_string_to_metric_families

    if not url.startswith(("http://", "https://")):
        raise InvalidError(f"'{url}' is not an address of metrics: write it as {METRICS}.")
    try:
        with urllib.request.urlopen(url, timeout=_TIMEOUT_S) as page:
            samples = [
                sample for family in text_string_to_metric_families(page.read().decode()) for sample in family.samples
            ]
    except (OSError, HTTPException, ValueError) as error:
        reason = getattr(error, "reason", error)
        why = getattr(reason, "strerror", None) or reason
        raise RetryError(f"{url} does not give a node's metrics ({why}): name its address with --metrics.") from error
    if all(sample.name != "raylog_store_requests_total" for sample in samples):
        raise InvalidError(f"{url} has no metrics of Raylog: name a node's address with --metrics, such as {METRICS}.")
    return samples
