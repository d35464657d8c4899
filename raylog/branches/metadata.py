"""Derives a branch's initial metadata from its parent's, without I/O.

A branch gets a new cluster id, so that clients cannot mistake it for its parent. By default it also disables the work
that both clusters would otherwise do: link replication, Iceberg tables, autoscaling and writing to dead-letter topics.
"""

from collections.abc import Collection, Iterator
from enum import StrEnum
from typing import Final

from raylog.controller.metadata.records import (
    BrokersConfigured,
    BrokerSettingChanged,
    ClusterCreated,
    GroupConfigured,
    LinkDeleted,
    NodeDraining,
    Record,
    TopicConfigured,
    TopicsPromoted,
)
from raylog.controller.metadata.snapshot import records_of
from raylog.controller.metadata.state import MetadataState
from raylog.model.errors import InvalidError
from raylog.model.settings.group_config import DEAD_LETTER_TOPIC
from raylog.model.settings.topic_config import TABLE, has_table

_SCALING: Final = "raylog.scaling."


class Work(StrEnum):
    """A kind of background work that is switched off in a new branch, so that it does not duplicate its parent's work.
    The user can keep it on with ``--continue``."""

    LINKS = "links"
    TABLES = "tables"
    DEAD_LETTERS = "dead-letters"
    SCALING = "scaling"


def works(names: Collection[str]) -> frozenset[Work]:
    """Parse ``--continue`` values: links, tables, dead-letters or scaling. Raises InvalidError for any other value."""
    for name in names:
        if name not in list(Work):
            raise InvalidError(f"A branch cannot continue '{name}': choose from {', '.join(Work)}.")
    return frozenset(map(Work, names))


def metadata_of_branch(parent: MetadataState, cluster_id: str, kept: Collection[Work]) -> list[Record]:
    """Return the records of the branch's first metadata checkpoint. Links, Iceberg tables, dead-letter topics and
    scaling are switched off unless listed in ``kept``."""
    state = parent.copy()
    state.apply(ClusterCreated(cluster_id=cluster_id))
    for work, left_out in _LEFT_OUT.items():
        if work not in kept:
            for record in list(left_out(state)):
                state.apply(record)
    return list(records_of(state))


def _without_links(state: MetadataState) -> Iterator[Record]:
    """Yield the metadata records that remove all links. Linked topics become ordinary topics and keep their data."""
    for name in state.links:
        yield TopicsPromoted(topic_ids=tuple(topic.topic_id for topic in state.linked_by(name)))
        yield LinkDeleted(name=name)


def _without_tables(state: MetadataState) -> Iterator[Record]:
    for topic in state.topics.values():
        if has_table(topic.configs):
            yield TopicConfigured(topic_id=topic.topic_id, configs=_without(topic.configs, TABLE))


def _without_dead_letters(state: MetadataState) -> Iterator[Record]:
    for group, configs in state.group_configs.items():
        if DEAD_LETTER_TOPIC in configs:
            yield GroupConfigured(group=group, configs=_without(configs, DEAD_LETTER_TOPIC))


def _without_scaling(state: MetadataState) -> Iterator[Record]:
    yield BrokersConfigured(
        configs={name: value for name, value in state.broker_configs.items() if not name.startswith(_SCALING)}
    )
    for broker_id, name in state.own_broker_configs:
        if name.startswith(_SCALING):
            yield BrokerSettingChanged(broker_id=broker_id, name=name, value=None)
    for node, start_id in state.draining.items():
        yield NodeDraining(node=node, start_id=start_id, is_draining=False)


_LEFT_OUT: Final = {
    Work.LINKS: _without_links,
    Work.TABLES: _without_tables,
    Work.DEAD_LETTERS: _without_dead_letters,
    Work.SCALING: _without_scaling,
}


def _without(configs: dict[str, str], name: str) -> dict[str, str]:
    return {other: value for other, value in configs.items() if other != name}
