"""Describes what metadata records have changed, so that the state's users need not compare whole states."""

from dataclasses import dataclass, field
from typing import Final

from raylog.controller.metadata import records
from raylog.controller.metadata.entities import PartitionState, TopicState
from raylog.model.ids import LeaderId, TopicId, TopicPartition


@dataclass(slots=True)
class MetadataChanges:
    """The entries that a sequence of records has touched. ``MetadataState.apply`` fills it in.

    The maps hold each entry's value before the first record, or None if it did not exist. The state has the current
    values. An entry is listed even if it ends with the value that it had.
    """

    topics: dict[TopicId, TopicState | None] = field(default_factory=dict)
    """The topics that were created, deleted or changed in any way, including by a change of one partition."""
    reconfigured: dict[TopicId, None] = field(default_factory=dict)
    """Those of ``topics`` that were created or deleted, or of which a field other than ``partitions`` changed."""
    partitions: dict[TopicPartition, PartitionState | None] = field(default_factory=dict)
    """The partitions that were created, deleted or changed. A change of a topic's settings lists none."""
    leaders: set[LeaderId] = field(default_factory=set)
    """The leaders whose assignments changed."""
    sections: set[str] = field(default_factory=set)
    """The names of the fields of ``MetadataState`` that may have changed, apart from those that hold topics."""


SECTIONS: Final[dict[type[records.Record], tuple[str, ...]]] = {
    records.ClusterCreated: ("cluster_id",),
    records.DeploymentStarted: ("deployments", "brokers", "leaders", "partners"),
    records.BrokerRegistered: ("brokers",),
    records.BrokerRetired: ("brokers",),
    records.NodeDraining: ("draining", "given_back"),
    records.LeaderAdded: ("leaders",),
    records.LeaderPlaced: ("leaders",),
    records.LeaderRegistered: ("leaders",),
    records.PartnersAssigned: ("partners",),
    records.BrokersConfigured: ("broker_configs",),
    records.BrokerSettingChanged: ("own_broker_configs",),
    records.RetentionDefaultsSet: ("retention_defaults",),
    records.GroupConfigured: ("group_configs",),
    records.ClientMetricsConfigured: ("client_metrics",),
    records.ClientQuotasSet: ("client_quotas",),
    records.ScramCredentialSet: ("scram_credentials",),
    records.AclsChanged: ("acls",),
    records.SourceFollowed: ("followed",),
    records.ProducerIdsAllocated: ("next_producer_id",),
    records.LinkConfigured: ("links",),
    records.LinkDeleted: ("links", "followed"),
    records.SourceGivenUp: ("links",),
    records.SourceTopicsIdentified: ("links",),
    records.SourceLeft: ("links",),
    records.TopicsHeld: ("links",),
    records.TopicsToPromote: ("links",),
    records.SourceKept: ("links",),
    records.TopicsPromoted: ("links",),
    records.TopicsReturned: ("links",),
}
"""The sections that each type of record changes. The deletion of a link's topic also changes ``links``."""
