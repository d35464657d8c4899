"""The controller counts created and deleted partitions against a client's quota (KIP-599)."""

from dataclasses import replace
from types import SimpleNamespace
from uuid import UUID

import pytest
from kio.schema.errors import ErrorCode

from raylog.controller.admin.mutation_quotas import MutationQuotas
from raylog.controller.admin.topics import Decision
from raylog.controller.links.replicator import Replicator
from raylog.controller.metadata.records import (
    ClientQuotasSet,
    PartitionsAdded,
    TopicDeleted,
    encode_records,
)
from raylog.controller.metadata.state import MetadataState
from raylog.model.admin import TopicResult
from raylog.model.client_quotas import MutationQuota
from raylog.model.replicated import ReplicatedState
from raylog.model.settings.broker_config import effective
from tests.harness.clocks import ManualClock

STRICT = MutationQuota(subject=("u", ""), rate=2.0, is_strict=True)
PERMISSIVE = replace(STRICT, is_strict=False)
DELETION = Decision((TopicDeleted(topic_id=UUID(int=1)),), TopicResult(name="t", partitions=30))


@pytest.fixture
def clock():
    return ManualClock()


@pytest.fixture
def quotas(clock):
    config = effective({"controller.quota.window.num": "10"})
    return MutationQuotas(SimpleNamespace(clock=clock, broker_config=lambda: config))


def test_a_strict_quota_may_be_overdrawn_once_and_then_rejects_changes_until_it_is_paid_off(quotas, clock):
    assert quotas.charge(STRICT, DELETION) == DELETION
    for _ in range(3):
        records, result = quotas.charge(STRICT, DELETION)
        assert (records, result.error_code, result.throttle_s) == ((), ErrorCode.throttling_quota_exceeded, 5)
    assert quotas.charge(replace(STRICT, subject=("other", "")), DELETION) == DELETION
    clock.now_s += 5
    assert quotas.charge(STRICT, DELETION) == DELETION


def test_a_permissive_quota_accepts_changes_and_throttles(quotas):
    decisions = [quotas.charge(PERMISSIVE, DELETION) for _ in range(2)]
    assert [(each.records, each.result.throttle_s) for each in decisions] == [(DELETION.records, s) for s in (5, 20)]


def test_only_the_added_partitions_of_a_topic_count(quotas):
    growth = Decision((PartitionsAdded(topic_id=UUID(int=1), leaders=(1,) * 22),), TopicResult(name="t", partitions=99))
    assert quotas.charge(PERMISSIVE, growth).result.throttle_s == 1


def test_a_raised_quota_applies_immediately(quotas):
    quotas.charge(STRICT, DELETION)
    assert quotas.charge(replace(STRICT, rate=100.0), DELETION) == DELETION


def test_a_standby_is_promoted_with_all_quotas():
    primarys = ClientQuotasSet(entity=(("user", "u"),), quotas={"producer_byte_rate": 1.0, "request_percentage": 1.0})
    replicator = Replicator(SimpleNamespace())
    replicator.state = ReplicatedState(settings=encode_records([primarys]).decode())
    assert list(replicator.activation(MetadataState())) == [primarys]
