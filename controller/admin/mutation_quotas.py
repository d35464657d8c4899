"""Enforces ``controller_mutation_rate``: how many partitions a client may create or delete per second (KIP-599).

As in Kafka, each valid topic of a request is counted in turn, even if the request only validates. A topic may overdraw
the quota by any amount, so that no topic is too large to create. Usage is kept only in memory.
"""

from dataclasses import replace

from kio.schema.errors import ErrorCode

from raylog.controller.admin.topics import Decision
from raylog.controller.context import Context
from raylog.controller.metadata.records import PartitionsAdded
from raylog.model.admin import TopicResult
from raylog.model.client_quotas import MUTATIONS, THROTTLE_S_MAX, Ledger, MutationQuota
from raylog.model.ids import TopicId


class MutationQuotas:
    def __init__(self, context: Context) -> None:
        self._context = context
        self._ledger = Ledger()

    def charge(
        self, quota: MutationQuota | None, decision: Decision[TopicResult], named_id: TopicId | None = None
    ) -> Decision[TopicResult]:
        """Count a change to one topic. Return the decision with its throttle time, or a rejection in its place.

        ``named_id`` is the topic's id if the client has selected the topic by it.
        """
        if quota is None:
            return decision
        now_s, result = self._context.clock.monotonic(), decision.result
        account = quota.subject, quota.rate  # raising a quota must release its clients from their old debt
        if quota.is_strict and (throttle_s := self._throttle_s(self._ledger.debt_s(account, now_s))):
            return Decision((), _rejection(result.name, named_id, quota, throttle_s))
        debt_s = self._ledger.charge(account, _changed_partitions(decision) / quota.rate, now_s)
        if quota.is_strict:
            return decision
        return Decision(decision.records, replace(result, throttle_s=self._throttle_s(debt_s)))

    def _throttle_s(self, debt_s: float) -> float:
        config = self._context.broker_config()
        burst_s = config.controller_quota_window_num * config.controller_quota_window_size_seconds
        return min(THROTTLE_S_MAX, max(0.0, debt_s - burst_s))


def _changed_partitions(decision: Decision[TopicResult]) -> int:
    added = sum(len(record.leaders) for record in decision.records if isinstance(record, PartitionsAdded))
    return added or decision.result.partitions


def _rejection(name: str, topic_id: TopicId | None, quota: MutationQuota, throttle_s: float) -> TopicResult:
    return TopicResult(
        name=name,
        topic_id=topic_id,
        error_code=int(ErrorCode.throttling_quota_exceeded),
        error_message=f"The client has exceeded its {MUTATIONS} of {quota.rate:g} partitions per second. Retry in "
        f"{throttle_s:.1f} s.",
        throttle_s=throttle_s,
    )
