"""Consults the operator's scaling policy, records its failures, and retries it with exponential back-off."""

from typing import Final

from raylog.controller.metrics import ControllerMetrics
from raylog.controller.ports import PolicyRunner
from raylog.model.runtime.clock import Clock
from raylog.model.runtime.logs import RoleLogger, fields
from raylog.scaling import Observation
from raylog.scaling.process import PolicyError

_RETRY_S_MIN: Final = 10.0
_RETRY_S_MAX: Final = 600.0


class PolicySupervisor:
    def __init__(self, runner: PolicyRunner, clock: Clock, metrics: ControllerMetrics, log: RoleLogger) -> None:
        self._runner = runner
        self._clock = clock
        self._metrics = metrics
        self._log = log
        self._proposed: int | None = None
        self._is_failing = False
        self._failures = 0
        self._error: str | None = None
        self._failed_s = 0.0
        self._retry_s = 0.0

    async def propose(self, cluster: Observation) -> int | None:
        """Return the policy's number of nodes, or None if the default policy must decide."""
        if self._is_failing and self._clock.monotonic() < self._failed_s + self._retry_s:
            return None
        try:
            self._proposed = await self._runner.decide(cluster)
        except PolicyError as error:
            self._record_failure(error)
        if self._is_failing and self._proposed is not None:
            self._is_failing = False
            self._log.info("the scaling policy has recovered", extra=fields(policy=self._runner.name))
        self._metrics.scaling_policy_failing.set(self._is_failing)
        return self._proposed

    def pause(self) -> None:
        """Note that autoscaling is disabled, so that the policy neither decides nor fails."""
        self._proposed, self._is_failing = None, False
        self._metrics.scaling_policy_failing.set(0)

    def _record_failure(self, error: PolicyError) -> None:
        now_s = self._clock.monotonic()
        # One success does not reset the back-off, because a restarted policy may always fail at its second call.
        has_been_stable = now_s > self._failed_s + self._retry_s + _RETRY_S_MAX
        self._retry_s = _RETRY_S_MIN if has_been_stable else min(max(2 * self._retry_s, _RETRY_S_MIN), _RETRY_S_MAX)
        self._proposed, self._is_failing, self._error, self._failed_s = None, True, str(error), now_s
        self._failures += 1
        self._log.warning(
            "the scaling policy has failed, using the default policy",
            extra=fields(policy=self._runner.name, error=error, retry_s=self._retry_s),
        )

    def describe(self) -> dict[str, object]:
        return {
            "name": self._runner.name,
            "proposed": self._proposed,
            "failing": self._is_failing,
            "failures": self._failures,
            "error": self._error,
            "failed_s_ago": round(self._clock.monotonic() - self._failed_s) if self._failures else None,
        }
