"""What clients may change about linked topics."""

from uuid import UUID

import pytest
from kio.schema.errors import ErrorCode

from raylog.controller.admin.configs import add_own_partitions, own_changes
from raylog.controller.admin.topics import Refused
from raylog.controller.metadata.records import LeaderAdded, LinkConfigured, TopicCreated
from raylog.controller.metadata.state import MetadataState
from raylog.controller.placement.rules import ClusterRules
from raylog.model.admin import ConfigAlteration, ConfigChange
from raylog.model.settings import topic_config

RULES = ClusterRules(wal_classes=("file",), default_wal="file", leaders_per_class=2, topic_partitions_max=50)
SET, DELETE, APPEND = range(3)


@pytest.fixture
def state():
    state = MetadataState()
    state.apply(LeaderAdded(leader_id=1, wal_class="file"))
    state.apply(LinkConfigured(name="old", bootstrap="k:1", settings={}, topics=("linked",)))
    configs = {"retention.ms": "5", "cleanup.policy": "delete"}
    state.apply(TopicCreated(topic_id=UUID(int=1), name="linked", configs=configs, leaders=(1,), link="old"))
    state.apply(TopicCreated(topic_id=UUID(int=2), name="own", configs=configs, leaders=(1,)))
    return state


def kept(state, name, *changes):
    """The changes that are left to apply."""
    alteration = ConfigAlteration(
        resource_type=2,
        name=name,
        changes=tuple(ConfigChange(key=key, op=op, value=value) for key, op, value in changes),
    )
    return {change.key for change in own_changes(state, RULES, alteration).changes}


def test_a_tool_may_write_back_all_that_it_has_read(state):
    for name, link in (("linked", "old"), ("own", "")):
        shown = topic_config.describe(state.topic(name).published_configs)
        assert {entry.name: entry.value for entry in shown}["raylog.link"] == link
        left = kept(state, name, *((entry.name, SET, entry.value) for entry in shown))
        assert {key for key in left if not key.startswith("raylog.")} == (
            set() if link else {entry.name for entry in shown if not entry.name.startswith("raylog.")}
        )


@pytest.mark.parametrize(
    ("name", "change", "code"),
    [
        ("linked", ("retention.ms", SET, "6"), ErrorCode.policy_violation),
        ("linked", ("retention.ms", DELETE, None), ErrorCode.policy_violation),
        ("linked", ("cleanup.policy", APPEND, "compact"), ErrorCode.policy_violation),
        ("linked", ("raylog.link", DELETE, None), ErrorCode.invalid_config),
        ("linked", ("raylog.link", SET, ""), ErrorCode.invalid_config),
        ("own", ("raylog.link", SET, "old"), ErrorCode.invalid_config),
    ],
)
def test_what_the_source_decides_cannot_be_changed_here(state, name, change, code):
    with pytest.raises(Refused) as refused:
        kept(state, name, change)
    assert refused.value.code is code


def test_settings_that_only_raylog_knows_can_be_changed(state):
    assert kept(state, "linked", ("raylog.leader", SET, "dedicated"), ("cleanup.policy", APPEND, "delete")) == {
        "raylog.leader"
    }


def test_partitions_come_from_the_source(state):
    with pytest.raises(Refused, match="add partitions there") as refused:
        add_own_partitions(state, RULES, "linked", 5)
    assert refused.value.code is ErrorCode.policy_violation
    assert add_own_partitions(state, RULES, "own", 5).result.partitions == 5
