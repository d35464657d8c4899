"""Every API key of Apache Kafka 4.4, with Kafka's version range and, for unsupported APIs, Raylog's reason.

The registered handlers determine which APIs are served. A test checks that exactly the keys without a handler have a
reason.
"""

from dataclasses import dataclass
from typing import Final


@dataclass(frozen=True, slots=True, kw_only=True)
class KafkaApi:
    key: int
    name: str
    versions: tuple[int, int]
    """The lowest and highest version that a Kafka 4.4 broker advertises to clients or accepts from other brokers."""
    unserved: str
    """Why the API is not served; empty if it is."""


_TOKENS = (
    "Raylog has no delegation tokens. Clients authenticate with passwords, certificates or tokens from an identity "
    "provider."
)
_SHARE = "Kafka brokers use these APIs to store share group state. In Raylog, the group coordinators store that state."
_FEATURES = "Every feature is always at its highest level."
_INTERNAL = "These APIs are used only between Kafka's own brokers and controllers."

_TABLE: Final = (
    (0, "Produce", 3, 13, ""),
    (1, "Fetch", 4, 18, ""),
    (2, "ListOffsets", 1, 11, ""),
    (3, "Metadata", 0, 13, ""),
    (8, "OffsetCommit", 2, 10, ""),
    (9, "OffsetFetch", 1, 10, ""),
    (10, "FindCoordinator", 0, 6, ""),
    (11, "JoinGroup", 0, 9, ""),
    (12, "Heartbeat", 0, 4, ""),
    (13, "LeaveGroup", 0, 5, ""),
    (14, "SyncGroup", 0, 5, ""),
    (15, "DescribeGroups", 0, 6, ""),
    (16, "ListGroups", 0, 5, ""),
    (17, "SaslHandshake", 0, 1, ""),
    (18, "ApiVersions", 0, 5, ""),
    (19, "CreateTopics", 2, 7, ""),
    (20, "DeleteTopics", 1, 6, ""),
    (21, "DeleteRecords", 0, 2, ""),
    (22, "InitProducerId", 0, 5, ""),
    (23, "OffsetForLeaderEpoch", 2, 4, ""),
    (24, "AddPartitionsToTxn", 0, 5, ""),
    (25, "AddOffsetsToTxn", 0, 4, ""),
    (26, "EndTxn", 0, 5, ""),
    (27, "WriteTxnMarkers", 1, 2, ""),
    (28, "TxnOffsetCommit", 0, 6, ""),
    (29, "DescribeAcls", 1, 3, ""),
    (30, "CreateAcls", 1, 3, ""),
    (31, "DeleteAcls", 1, 3, ""),
    (32, "DescribeConfigs", 1, 4, ""),
    (33, "AlterConfigs", 0, 2, ""),
    (34, "AlterReplicaLogDirs", 1, 2, ""),
    (35, "DescribeLogDirs", 1, 5, ""),
    (36, "SaslAuthenticate", 0, 2, ""),
    (37, "CreatePartitions", 0, 3, ""),
    (38, "CreateDelegationToken", 1, 3, _TOKENS),
    (39, "RenewDelegationToken", 1, 2, _TOKENS),
    (40, "ExpireDelegationToken", 1, 2, _TOKENS),
    (41, "DescribeDelegationToken", 1, 3, _TOKENS),
    (42, "DeleteGroups", 0, 3, ""),
    (43, "ElectLeaders", 0, 2, ""),
    (44, "IncrementalAlterConfigs", 0, 1, ""),
    (45, "AlterPartitionReassignments", 0, 1, ""),
    (46, "ListPartitionReassignments", 0, 0, ""),
    (47, "OffsetDelete", 0, 0, ""),
    (48, "DescribeClientQuotas", 0, 1, ""),
    (49, "AlterClientQuotas", 0, 1, ""),
    (50, "DescribeUserScramCredentials", 0, 0, ""),
    (51, "AlterUserScramCredentials", 0, 0, ""),
    (52, "Vote", 0, 2, _INTERNAL),
    (53, "BeginQuorumEpoch", 0, 1, _INTERNAL),
    (54, "EndQuorumEpoch", 0, 1, _INTERNAL),
    (55, "DescribeQuorum", 0, 2, ""),
    (56, "AlterPartition", 2, 3, _INTERNAL),
    (57, "UpdateFeatures", 0, 2, _FEATURES),
    (58, "Envelope", 0, 0, _INTERNAL),
    (59, "FetchSnapshot", 0, 1, _INTERNAL),
    (60, "DescribeCluster", 0, 2, ""),
    (61, "DescribeProducers", 0, 0, ""),
    (62, "BrokerRegistration", 0, 4, _INTERNAL),
    (63, "BrokerHeartbeat", 0, 2, _INTERNAL),
    (64, "UnregisterBroker", 0, 0, _INTERNAL),
    (65, "DescribeTransactions", 0, 0, ""),
    (66, "ListTransactions", 0, 2, ""),
    (67, "AllocateProducerIds", 0, 0, _INTERNAL),
    (68, "ConsumerGroupHeartbeat", 0, 1, ""),
    (69, "ConsumerGroupDescribe", 0, 1, ""),
    (70, "ControllerRegistration", 0, 0, _INTERNAL),
    (71, "GetTelemetrySubscriptions", 0, 0, ""),
    (72, "PushTelemetry", 0, 0, ""),
    (73, "AssignReplicasToDirs", 0, 0, _INTERNAL),
    (74, "ListConfigResources", 0, 1, ""),
    (75, "DescribeTopicPartitions", 0, 0, ""),
    (76, "ShareGroupHeartbeat", 1, 1, ""),
    (77, "ShareGroupDescribe", 1, 1, ""),
    (78, "ShareFetch", 1, 2, ""),
    (79, "ShareAcknowledge", 1, 2, ""),
    (80, "AddRaftVoter", 0, 1, _INTERNAL),
    (81, "RemoveRaftVoter", 0, 0, _INTERNAL),
    (82, "UpdateRaftVoter", 0, 0, _INTERNAL),
    (83, "InitializeShareGroupState", 0, 0, _SHARE),
    (84, "ReadShareGroupState", 0, 0, _SHARE),
    (85, "WriteShareGroupState", 0, 1, _SHARE),
    (86, "DeleteShareGroupState", 0, 0, _SHARE),
    (87, "ReadShareGroupStateSummary", 0, 1, _SHARE),
    (88, "StreamsGroupHeartbeat", 0, 1, ""),
    (89, "StreamsGroupDescribe", 0, 1, ""),
    (90, "DescribeShareGroupOffsets", 0, 1, ""),
    (91, "AlterShareGroupOffsets", 0, 0, ""),
    (92, "DeleteShareGroupOffsets", 0, 0, ""),
    (93, "StreamsGroupTopologyDescriptionUpdate", 0, 0, ""),
    (94, "UnregisterController", 0, 0, _INTERNAL),
)

KAFKA_APIS: Final = tuple(
    KafkaApi(key=key, name=name, versions=(lowest, highest), unserved=unserved)
    for key, name, lowest, highest, unserved in _TABLE
)
"""All APIs in key order. Keys 4 to 7 were removed in Kafka 4.0."""
