"""The API of the doctor page: the problems that ``raylog doctor`` finds, and their fixes."""

import logging
import threading
from dataclasses import asdict, replace
from typing import Any, Final

from raylog.client.facts.cluster import gather_cluster_facts
from raylog.console.registry import ApiRequest, Page, handles, pages
from raylog.doctor.examine import examine
from raylog.doctor.findings import Severity, command
from raylog.model.errors import RaylogError
from raylog.model.runtime.clock import SystemClock

PAGE = Page(name="doctor", title="Doctor", order=15)

_log = logging.getLogger("raylog.console")

_CLOCK: Final = SystemClock()
_CACHE_TTL_S: Final = 60.0
_DETECTED_BY_OVERVIEW: Final = frozenset(
    ("partitions-without-leader", "full-leaders", "partitions-that-nobody-may-take")
)
_KEPT_S: Final = 24 * 3600.0
_NOTHING: Final = {"findings": (), "unseen": (), "error": ""}


class HealthChecker:
    """Runs health checks on demand. A check takes seconds, so it runs in a background thread."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._is_checking = False
        self._checked_s = 0.0
        self._seen: dict[str, Any] = {"at_ms": None, **_NOTHING}

    def newest(self, request: ApiRequest, fresh_s: float = _CACHE_TTL_S) -> dict[str, Any]:
        """Return the latest health check's findings without waiting.

        If there has been no check in the last ``fresh_s`` seconds, also start one in the background.
        """
        with self._lock:
            is_old = self._seen["at_ms"] is None or _CLOCK.monotonic() - self._checked_s > fresh_s
            if is_old and not self._is_checking:
                self._is_checking = True
                threading.Thread(target=self._run_checks, args=(request,), name="doctor", daemon=True).start()
            return {**self._seen, "is_looking": self._is_checking}

    def _run_checks(self, request: ApiRequest) -> None:
        seen: dict[str, Any] = {**_NOTHING, "error": "Internal error. See the console's log for details."}
        try:
            options = command("-b", request.cluster.bootstrap)
            # A copy of the client opens fresh connections, so the check sees what a new client would see.
            facts = gather_cluster_facts(replace(request.cluster), metrics=request.metrics, options=options)
            known = {page.name for page in pages()}
            findings = [asdict(finding) for finding in examine(facts)]
            for finding in findings:
                if finding["about"] is not None and finding["about"][0] not in known:
                    finding["about"] = None
            seen = {"findings": findings, "unseen": list(facts.unseen), "error": ""}
        except RaylogError as error:
            seen["error"] = str(error)
        except Exception:  # noqa: BLE001 (logged, and reported to the page)
            _log.exception("health check failed")
        finally:
            with self._lock:
                self._seen = {**seen, "at_ms": _CLOCK.wall_ms()}
                self._checked_s = _CLOCK.monotonic()
                self._is_checking = False


def needs_attention(request: ApiRequest) -> list[dict[str, Any]]:
    """Return the faults from the latest health check, for display on the overview page. If there is no recent check,
    also start one in the background, without waiting for it.

    Faults that the overview page detects itself are omitted, so that they do not appear twice.
    """
    found = _checker_of(request).newest(request)["findings"]
    return [one for one in found if one["severity"] == Severity.FAULT and one["check"] not in _DETECTED_BY_OVERVIEW]


@handles("GET", "/doctor")
def doctor(request: ApiRequest) -> object:
    """Return the latest health check's findings without waiting. If there is no recent check, also start one in the
    background. The page polls for its result."""
    return _checker_of(request).newest(request)


@handles("POST", "/doctor")
def check_again(request: ApiRequest) -> object:
    return _checker_of(request).newest(request, fresh_s=0.0)


def _checker_of(request: ApiRequest) -> HealthChecker:
    return request.cache.get("doctor", _KEPT_S, _reuse_or_create)


def _reuse_or_create(one: HealthChecker | None) -> HealthChecker:
    return one or HealthChecker()
