"""Compares the metadata's indexes and running totals with values that are computed from the topics alone."""

from collections import Counter

from raylog.controller.metadata.indexes import Trait
from raylog.controller.metadata.state import MetadataState
from raylog.model.ids import TopicPartition
from raylog.model.settings.topic_config import has_table, wants_dedicated_leaders

_HAS_TRAIT = {
    Trait.INTERNAL: lambda topic: topic.internal,
    Trait.CHANGING_WAL: lambda topic: topic.next_wal,
    Trait.TABLE: lambda topic: has_table(topic.configs),
    Trait.DEDICATED: lambda topic: wants_dedicated_leaders(topic.configs),
}


def partitions_of(state):
    return {
        TopicPartition(topic.topic_id, number): partition
        for topic in state.topics.values()
        for number, partition in enumerate(topic.partitions)
    }


def check_indexes(state: MetadataState) -> None:
    for name, indexed, expected in (*_partition_queries(state), *_topic_queries(state)):
        assert indexed == expected, f"the metadata's index for {name} has {indexed} instead of {expected}"


def _partition_queries(state):
    every = partitions_of(state)
    moving = {place for place, one in every.items() if one.moving_to is not None}
    unadopted = {place for place, one in every.items() if one.epoch_base is None}
    yield "totals", state.totals(), (len(every), len(moving), len(unadopted))
    yield "ever_led", state.ever_led(), {place for place, one in every.items() if one.was_led}
    yield "pending", dict(state.pending()), {place: one.taken_from for place, one in every.items() if one.taken_from}
    for id_ in state.leaders:
        own = {place for place, one in every.items() if one.leader_id == id_}
        yield "led_by", set(state.led_by(id_)), own
        yield "leaving", set(state.leaving(id_)), own & moving
        yield "unadopted", set(state.unadopted(id_)), own & unadopted
        yield "settled_count", state.settled_count(id_), len(own - moving - unadopted)
        yield "expected", set(state.expected(id_)), {place for place in moving if every[place].moving_to == id_}
        yield "targets_of", set(state.targets_of(id_)), {every[place].moving_to for place in own & moving}
        yield "topics_led_by", state.topics_led_by(id_), Counter(place.topic_id for place in own)


def _topic_queries(state):
    def names(topics):
        return sorted(topic.name for topic in topics)

    topics = state.topics.values()
    for trait in Trait:
        yield trait.name, names(state.topics_with(trait)), names(filter(_HAS_TRAIT[trait], topics))
    for link in state.links:
        yield "linked_by", names(state.linked_by(link)), names(one for one in topics if one.link == link)
        yield "followed_by", names(state.followed_by(link)), names(one for one in topics if one.followed_by == link)
    for id_, topic in state.topics.items():
        yield "leaders_of", state.leaders_of(id_), Counter(one.leader_id for one in topic.partitions)
        yield "is_adopted", state.is_adopted(id_), all(one.epoch_base is not None for one in topic.partitions)
        yield "colliding_name", state.colliding_name(topic.name.replace("_", ".")), topic.name
