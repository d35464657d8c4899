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
    LinkConfigured,
    PartitionsAdded,
    TopicDeleted,
    as_of,
    encode_records,
)
from raylog.controller.metadata.state import MetadataState
from raylog.model.admin import TopicResult
from raylog.model.client_quotas import MutationQuota
from raylog.model.errors import InvalidError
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


@pytest.mark.parametrize(
    "record",
    [
        ClientQuotasSet(entity=(("user", "u"),), quotas={"producer_byte_rate": 1.0, "request_percentage": 1.0}),
        ClientQuotasSet(entity=(("user", "u"),), quotas={"controller_mutation_rate": 1.0}),
        ClientQuotasSet(entity=(("ip", None),), quotas={"connection_creation_rate": 1.0}),
        LinkConfigured(name="old", bootstrap="old:9092", settings={}, topics=(".*",), all_quotas=True),
    ],
)
def test_quotas_other_than_byte_rates_need_a_finished_upgrade(record):
    with pytest.raises(InvalidError, match="raylog upgrade finish"):
        as_of([record], 15)
    assert as_of([record], 16) == [record]


@pytest.mark.parametrize(("version", "kept"), [(15, 1), (16, 2)])
def test_a_standby_can_be_promoted_with_the_quotas_that_its_metadata_version_has(version, kept):
    primarys = ClientQuotasSet(entity=(("user", "u"),), quotas={"producer_byte_rate": 1.0, "request_percentage": 1.0})
    replicator = Replicator(SimpleNamespace(metadata=SimpleNamespace(planned_version=version)))
    replicator.state = ReplicatedState(settings=encode_records([primarys]).decode())
    (record,) = as_of(replicator.activation(MetadataState()), version)
    assert list(record.quotas) == list(primarys.quotas)[:kept]
