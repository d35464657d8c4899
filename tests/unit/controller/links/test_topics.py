"""What a topic of the source becomes here."""

from dataclasses import replace
from uuid import UUID

import pytest

from raylog.controller.admin.topics import Refused
from raylog.controller.links.source_view import Setting, SourceTopic, follow_topic, settings_here
from raylog.controller.metadata.state import MetadataState
from raylog.controller.placement.rules import ClusterRules
from raylog.model.links import Link
from raylog.model.settings import topic_config
from raylog.model.standby import PRIMARY_LINK

RULES = ClusterRules(wal_classes=("file",), default_wal="file", leaders_per_class=2, topic_partitions_max=50)
DEFAULTS = {entry.name: entry.value for entry in topic_config.describe({})}


def here(**there):
    """``name=(value, is_own)``, with ``_`` for dots."""
    return settings_here({name.replace("_", "."): Setting(*setting) for name, setting in there.items()}, DEFAULTS)


def test_records_are_kept_as_long_as_in_the_source_whoever_says_so_there():
    assert here(retention_ms=("1000", True)).own == {"retention.ms": "1000"}
    assert here(retention_ms=("1000", False)).own == {"retention.ms": "1000"}
    assert here(retention_ms=(DEFAULTS["retention.ms"], False)).own == {}


@pytest.mark.parametrize(
    ("setting", "own", "named"),
    [
        ({"min_insync_replicas": ("2", True)}, True, "has no effect in Raylog"),
        ({"min_insync_replicas": ("2", False)}, False, None),
        ({"remote_storage_enable": ("true", True)}, True, "has no effect in Raylog"),
        ({"message_format_version": ("2.8", True)}, False, "Raylog has no such setting."),
        ({"segment_bytes": ("14", True)}, False, "Value must be at least"),
        ({"raylog_wal": ("object", True)}, False, None),
    ],
)
def test_settings_without_effect_are_named(setting, own, named):
    result = here(**setting)
    assert bool(result.own) == own
    assert [named in why for why in result.left_out.values()] == ([] if named is None else [True])


def follow(state, own=None, **topic):
    there = SourceTopic(**{"name": "orders", "partitions": 2, "replication_factor": 3} | topic)
    records = follow_topic(state, RULES, "old", there, own or {}, UUID(int=len(state.topics) + 1))
    for record in records:
        state.apply(record)
    return records


@pytest.fixture
def state():
    from raylog.controller.metadata.records import LinkConfigured

    state = MetadataState()
    state.apply(LinkConfigured(name="old", bootstrap="k:1", settings={}, topics=(".*",)))
    return state


def test_a_topic_grows_with_its_source_and_keeps_what_only_raylog_knows(state):
    follow(state, {"retention.ms": "5"})
    topic = state.topic("orders")
    assert (topic.link, len(topic.partitions), topic.replication_factor) == ("old", 2, 3)
    topic.configs["raylog.leader"] = "dedicated"
    follow(state, {"retention.ms": "6"}, partitions=3)
    topic = state.topic("orders")
    assert len(topic.partitions) == 3
    assert topic.configs == {"retention.ms": "6", "raylog.leader": "dedicated"}
    assert follow(state, {"retention.ms": "6"}, partitions=3) == ()
    state.validate()


def test_a_topic_that_was_here_before_is_not_touched(state):
    from raylog.controller.admin.topics import create_topic
    from raylog.model.admin import NewTopic

    for record in create_topic(state, RULES, NewTopic(name="orders", partitions=1), UUID(int=8)).records:
        state.apply(record)
    assert follow(state, {"retention.ms": "5"}) == ()


def test_a_link_respects_the_limit_on_the_clusters_partitions_but_a_standby_copies_everything(state):
    rules = replace(RULES, cluster_partitions_max=3)
    follow(state)
    grown, new = (SourceTopic(name=name, partitions=4, replication_factor=1) for name in ("orders", "new"))
    for there in (grown, new):
        with pytest.raises(Refused, match="cluster_partitions_max"):
            follow_topic(state, rules, "old", there, {}, UUID(int=9))
    state.links[PRIMARY_LINK] = Link(name=PRIMARY_LINK, bootstrap="", topics=())
    assert follow_topic(state, rules, PRIMARY_LINK, new, {}, UUID(int=9))
