"""A group's own settings: what is taken, within the cluster's bounds, and what each refusal says."""

import pytest

from raylog.model.admin import ConfigChange
from raylog.model.errors import InvalidError
from raylog.model.settings.group_config import altered


def changed(broker_configs: dict[str, str] | None = None, **settings: str) -> dict[str, str]:
    changes = [ConfigChange(key=name.replace("_", "."), op=0, value=value) for name, value in settings.items()]
    return altered({}, changes, broker_configs or {})


def test_a_share_group_has_limits_of_its_own_within_the_clusters_bounds() -> None:
    limits = {"share_delivery_count_limit": "10", "share_partition_max_record_locks": "4000"}
    assert changed(**limits) == {"share.delivery.count.limit": "10", "share.partition.max.record.locks": "4000"}
    with pytest.raises(InvalidError, match=r"less than or equal to group\.share\.max\.delivery\.count\.limit"):
        changed(share_delivery_count_limit="11")
    assert changed({"group.share.max.delivery.count.limit": "11"}, share_delivery_count_limit="11")
    with pytest.raises(
        InvalidError, match=r"greater than or equal to group\.share\.min\.partition\.max\.record\.locks"
    ):
        changed(share_partition_max_record_locks="99")


def test_a_dead_letter_queue_has_the_name_of_a_topic() -> None:
    assert changed(errors_deadletterqueue_topic_name="dlq.orders")
    assert changed(errors_deadletterqueue_topic_name="") == {"errors.deadletterqueue.topic.name": ""}
    assert changed({"errors.deadletterqueue.topic.name.prefix": ""}, errors_deadletterqueue_topic_name="letters")
    for name, complaint in (
        ("orders", "must begin with dlq"),
        ("__dlq", "must not begin with"),
        ("dlq.a b", "dlq.a b"),
    ):
        with pytest.raises(InvalidError, match=complaint):
            changed(errors_deadletterqueue_topic_name=name)


def test_how_groups_assign_is_kept_if_kafka_would_take_it() -> None:
    own = {
        "consumer_assignment_interval_ms": "0",
        "streams_assignor_name": "sticky",
        "streams_rack_aware_assignment_tags": "zone,cluster",
    }
    assert changed(**own) == {name.replace("_", "."): value for name, value in own.items()}
    for name, value, complaint in (
        ("consumer_assignment_interval_ms", "15001", r"less than or equal to group\.consumer\.max\.assignment"),
        ("streams_assignor_name", "mine", "one of: sticky"),
        ("streams_rack_aware_assignment_tags", "zone,zone", "duplicate or empty"),
    ):
        with pytest.raises(InvalidError, match=complaint):
            changed(**{name: value})
