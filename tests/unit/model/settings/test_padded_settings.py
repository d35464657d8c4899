"""Settings are stored as they were sent. Validation ignores whitespace around a value, so every reader must too."""

from types import SimpleNamespace

from raylog.controller.admin.topics import wal_class_of
from raylog.coordination.settings import GroupSettings
from raylog.doctor.facts import Topic
from raylog.model import security
from raylog.model.admin import ConfigChange
from raylog.model.settings import group_config, topic_config
from raylog.model.settings.broker_config_keys import DEAD_LETTER_CREATION, DEAD_LETTER_PREFIX
from raylog.model.settings.config_key import SET


def test_topic_switches_ignore_padding():
    assert not topic_config.has_table({"raylog.table": "off "})
    assert topic_config.wants_dedicated_leaders({"raylog.leader": "dedicated "})
    assert topic_config.takes_dead_letters({topic_config.TAKES_DEAD_LETTERS: " True"})


def test_a_padded_wal_class_is_found():
    rules = SimpleNamespace(default_wal="file", wal_classes=("file", "object"))
    assert [wal_class_of(rules, {"raylog.wal": text}) for text in ("object ", " ")] == ["object", "file"]


def test_a_padded_isolation_level_still_reads_committed():
    name = group_config.SHARE_ISOLATION
    assert group_config.value_of(name, {name: "read_committed "}) == group_config.READ_COMMITTED


def test_a_padded_dead_letter_topic_matches_a_padded_prefix():
    change = ConfigChange(key=group_config.DEAD_LETTER_TOPIC, op=SET, value=" dead.orders ")
    configs = group_config.altered({}, [change], {DEAD_LETTER_PREFIX: "dead. "})
    assert group_config.value_of(change.key, configs) == "dead.orders"


def test_the_group_coordinator_ignores_padding():
    configs = {DEAD_LETTER_CREATION: "true ", "group.consumer.migration.policy": " upgrade"}
    settings = GroupSettings.from_broker_configs(configs)
    assert settings.creates_dead_letter_topics
    assert settings.may_upgrade


def test_a_blank_issuer_counts_as_unset():
    configs = {security.KEYS_URL: "file:///keys.json", security.ISSUER: " ", security.UNVERIFIED_AUDIENCE: "true "}
    (complaint,) = security.unverified_claims(configs)
    assert complaint.startswith(security.ISSUER)


def test_the_doctor_reads_a_cleanup_policy_with_spaces():
    assert Topic(settings={"cleanup.policy": "compact, delete"}).policies == {"compact", "delete"}
