"""The error codes that each API may return. They match what a Kafka 4.4 broker sends, and so what clients expect.

An unexpected code makes the Java consumer throw from ``poll()``, which stops Streams and Connect. Handlers and leaders
report the actual error, and ``gateway.clients.connection`` replaces any code that the API does not allow:

- A retriable error becomes the code that makes the API's clients rediscover the leader or coordinator and retry.
- Any other error becomes UNKNOWN_SERVER_ERROR, as in Kafka.
- A code that is newer than the request's version becomes the code that Kafka sends in that version.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

from kio.schema.errors import ErrorCode


@dataclass(frozen=True, slots=True)
class ApiErrors:
    """The error codes that one Kafka API may return to clients, and the substitutes for all other codes."""

    again: ErrorCode
    """The code that makes the API's clients retry."""
    codes: frozenset[ErrorCode]
    """All codes that the API may return."""
    since: Mapping[ErrorCode, tuple[int, ErrorCode]]
    """Maps a code to (the first API version that has it, its substitute in older versions)."""

    def sent(self, code: ErrorCode, version: int) -> ErrorCode:
        """Return ``code`` if clients of this API version expect it, or else the substitute error code to send them."""
        if code not in self.codes:
            code = self.again if code.retriable else ErrorCode.unknown_server_error
        first_version, before = self.since.get(code, (0, code))
        return code if version >= first_version else before


def _api(again: str, *codes: str, since: Mapping[str, tuple[int, str]] | None = None) -> ApiErrors:
    """Build the table of error codes that an API may return, from their Kafka names.

    ``again`` is the code that makes the API's clients retry. Each string in ``codes`` may hold several names, separated
    by spaces. ``since`` maps a code to (the first API version that has it, its substitute in older versions).
    """
    names = f"NONE UNKNOWN_SERVER_ERROR {again} {' '.join(codes)}".split()
    later = {_code(name): (version, _code(before)) for name, (version, before) in (since or {}).items()}
    return ApiErrors(_code(again), frozenset(map(_code, names)), later)


def _code(name: str) -> ErrorCode:
    return ErrorCode[name.lower()]


_NEVER: Final = "UNKNOWN_SERVER_ERROR"
"""The retry code for APIs that the gateway serves locally, and that therefore have no retriable errors."""
_LEADER: Final = "NOT_LEADER_OR_FOLLOWER"
_COORDINATOR: Final = "COORDINATOR_NOT_AVAILABLE"
_CONTROLLER: Final = "REQUEST_TIMED_OUT"

_OF_LEADERS: Final = f"{_LEADER} UNKNOWN_TOPIC_OR_PARTITION KAFKA_STORAGE_ERROR TOPIC_AUTHORIZATION_FAILED"
_OF_EPOCHS: Final = "FENCED_LEADER_EPOCH UNKNOWN_LEADER_EPOCH"
_OF_APPENDS: Final = (
    "CORRUPT_MESSAGE MESSAGE_TOO_LARGE RECORD_LIST_TOO_LARGE NOT_ENOUGH_REPLICAS NOT_ENOUGH_REPLICAS_AFTER_APPEND "
    "REQUEST_TIMED_OUT INVALID_REQUIRED_ACKS INVALID_PRODUCER_EPOCH UNSUPPORTED_FOR_MESSAGE_FORMAT "
    "CLUSTER_AUTHORIZATION_FAILED"
)
_OF_GROUPS: Final = "NOT_COORDINATOR COORDINATOR_LOAD_IN_PROGRESS GROUP_AUTHORIZATION_FAILED INVALID_GROUP_ID"
_OF_MEMBERS: Final = (
    "NOT_COORDINATOR GROUP_AUTHORIZATION_FAILED INVALID_GROUP_ID ILLEGAL_GENERATION "
    "UNKNOWN_MEMBER_ID FENCED_INSTANCE_ID "
    "REBALANCE_IN_PROGRESS"
)
"""COORDINATOR_LOAD_IN_PROGRESS is deliberately omitted, because group members do not expect it."""
_OF_TRANSACTIONS: Final = (
    "NOT_COORDINATOR COORDINATOR_LOAD_IN_PROGRESS TRANSACTIONAL_ID_AUTHORIZATION_FAILED CONCURRENT_TRANSACTIONS "
    "INVALID_PRODUCER_EPOCH INVALID_PRODUCER_ID_MAPPING INVALID_REQUEST INVALID_TXN_STATE PRODUCER_FENCED "
    "TRANSACTION_ABORTABLE"
)
_OF_SHARES: Final = (
    "GROUP_AUTHORIZATION_FAILED UNKNOWN_TOPIC_ID INVALID_RECORD_STATE INVALID_REQUEST "
    "CORRUPT_MESSAGE SHARE_SESSION_NOT_FOUND "
    "INVALID_SHARE_SESSION_EPOCH SHARE_SESSION_LIMIT_REACHED"
)
_OF_SHARED_OFFSETS: Final = (
    "GROUP_ID_NOT_FOUND NON_EMPTY_GROUP INVALID_REQUEST UNKNOWN_TOPIC_OR_PARTITION TOPIC_AUTHORIZATION_FAILED"
)
_OF_CONTROLLERS: Final = "NOT_CONTROLLER CLUSTER_AUTHORIZATION_FAILED INVALID_REQUEST UNSUPPORTED_VERSION"
_OF_TOPICS: Final = (
    f"{_OF_CONTROLLERS} TOPIC_AUTHORIZATION_FAILED INVALID_TOPIC_EXCEPTION POLICY_VIOLATION THROTTLING_QUOTA_EXCEEDED"
)
_OF_PARTITIONS: Final = "INVALID_PARTITIONS INVALID_REPLICA_ASSIGNMENT INVALID_REPLICATION_FACTOR"
_OF_CONFIGS: Final = (
    f"{_OF_CONTROLLERS} TOPIC_AUTHORIZATION_FAILED GROUP_AUTHORIZATION_FAILED BROKER_ID_NOT_REGISTERED INVALID_CONFIG "
    "INVALID_TOPIC_EXCEPTION POLICY_VIOLATION UNKNOWN_TOPIC_OR_PARTITION"
)


def _fenced_since(version: int) -> Mapping[str, tuple[int, str]]:
    return {"PRODUCER_FENCED": (version, "INVALID_PRODUCER_EPOCH")}


API_ERRORS: Final[Mapping[int, ApiErrors]] = {
    0: _api(  # Produce
        _LEADER,
        _OF_LEADERS,
        _OF_APPENDS,
        "UNKNOWN_TOPIC_ID INCONSISTENT_TOPIC_ID INVALID_TOPIC_EXCEPTION INVALID_RECORD INVALID_TIMESTAMP",
        "UNSUPPORTED_COMPRESSION_TYPE OUT_OF_ORDER_SEQUENCE_NUMBER DUPLICATE_SEQUENCE_NUMBER UNKNOWN_PRODUCER_ID",
        "TRANSACTIONAL_ID_AUTHORIZATION_FAILED INVALID_TXN_STATE INVALID_PRODUCER_ID_MAPPING CONCURRENT_TRANSACTIONS",
        "TRANSACTION_ABORTABLE",
    ),
    1: _api(  # Fetch
        _LEADER,
        _OF_LEADERS,
        _OF_EPOCHS,
        "OFFSET_OUT_OF_RANGE UNKNOWN_TOPIC_ID INCONSISTENT_TOPIC_ID CORRUPT_MESSAGE UNSUPPORTED_COMPRESSION_TYPE",
        "FETCH_SESSION_ID_NOT_FOUND INVALID_FETCH_SESSION_EPOCH FETCH_SESSION_TOPIC_ID_ERROR",
        since={"KAFKA_STORAGE_ERROR": (6, _LEADER)},
    ),
    2: _api(  # ListOffsets
        _LEADER,
        _OF_LEADERS,
        _OF_EPOCHS,
        "REQUEST_TIMED_OUT INVALID_REQUEST UNSUPPORTED_VERSION UNSUPPORTED_FOR_MESSAGE_FORMAT",
    ),
    3: _api(  # Metadata
        "LEADER_NOT_AVAILABLE",
        "UNKNOWN_TOPIC_OR_PARTITION UNKNOWN_TOPIC_ID INVALID_TOPIC_EXCEPTION TOPIC_AUTHORIZATION_FAILED",
    ),
    8: _api(  # OffsetCommit
        _COORDINATOR,
        _OF_GROUPS,
        _OF_MEMBERS,
        "REQUEST_TIMED_OUT UNKNOWN_TOPIC_OR_PARTITION UNKNOWN_TOPIC_ID TOPIC_AUTHORIZATION_FAILED GROUP_ID_NOT_FOUND",
        "OFFSET_METADATA_TOO_LARGE INVALID_COMMIT_OFFSET_SIZE STALE_MEMBER_EPOCH UNSUPPORTED_VERSION",
        since={"GROUP_ID_NOT_FOUND": (9, "ILLEGAL_GENERATION")},
    ),
    9: _api(  # OffsetFetch: Java consumers before 3.9 throw on COORDINATOR_NOT_AVAILABLE
        "NOT_COORDINATOR",
        _OF_GROUPS,
        "UNSTABLE_OFFSET_COMMIT UNKNOWN_TOPIC_OR_PARTITION UNKNOWN_TOPIC_ID TOPIC_AUTHORIZATION_FAILED",
        "UNKNOWN_MEMBER_ID GROUP_ID_NOT_FOUND STALE_MEMBER_EPOCH ILLEGAL_GENERATION",
    ),
    10: _api(  # FindCoordinator
        _COORDINATOR, "GROUP_AUTHORIZATION_FAILED TRANSACTIONAL_ID_AUTHORIZATION_FAILED INVALID_REQUEST"
    ),
    11: _api(  # JoinGroup: Java consumers before 2.8, which use v7 at most, throw on REBALANCE_IN_PROGRESS
        _COORDINATOR,
        _OF_GROUPS,
        _OF_MEMBERS,
        "MEMBER_ID_REQUIRED GROUP_MAX_SIZE_REACHED INCONSISTENT_GROUP_PROTOCOL INVALID_SESSION_TIMEOUT",
        "UNSUPPORTED_VERSION",
        since={"REBALANCE_IN_PROGRESS": (8, _COORDINATOR)},
    ),
    12: _api(_COORDINATOR, _OF_MEMBERS),  # Heartbeat
    13: _api(_COORDINATOR, _OF_GROUPS, "UNKNOWN_MEMBER_ID FENCED_INSTANCE_ID"),  # LeaveGroup
    14: _api(_COORDINATOR, _OF_MEMBERS, "INCONSISTENT_GROUP_PROTOCOL"),  # SyncGroup
    15: _api(_COORDINATOR, _OF_GROUPS, "GROUP_ID_NOT_FOUND"),  # DescribeGroups
    16: _api(_COORDINATOR, "COORDINATOR_LOAD_IN_PROGRESS"),  # ListGroups
    17: _api(_NEVER, "UNSUPPORTED_SASL_MECHANISM ILLEGAL_SASL_STATE"),  # SaslHandshake
    18: _api(_NEVER, "UNSUPPORTED_VERSION INVALID_REQUEST REBOOTSTRAP_REQUIRED ILLEGAL_SASL_STATE"),  # ApiVersions
    19: _api(_CONTROLLER, _OF_TOPICS, _OF_PARTITIONS, "TOPIC_ALREADY_EXISTS INVALID_CONFIG"),  # CreateTopics
    20: _api(  # DeleteTopics
        _CONTROLLER,
        _OF_TOPICS,
        "UNKNOWN_TOPIC_OR_PARTITION UNKNOWN_TOPIC_ID TOPIC_DELETION_DISABLED",
        since={"TOPIC_DELETION_DISABLED": (3, "INVALID_REQUEST")},
    ),
    21: _api(  # DeleteRecords
        _LEADER, _OF_LEADERS, "REQUEST_TIMED_OUT OFFSET_OUT_OF_RANGE POLICY_VIOLATION INVALID_TOPIC_EXCEPTION"
    ),
    22: _api(  # InitProducerId
        _COORDINATOR,
        _OF_TRANSACTIONS,
        "CLUSTER_AUTHORIZATION_FAILED INVALID_TRANSACTION_TIMEOUT UNSUPPORTED_VERSION",
        since=_fenced_since(4),
    ),
    23: _api(_LEADER, _OF_LEADERS, _OF_EPOCHS),  # OffsetForLeaderEpoch
    24: _api(  # AddPartitionsToTxn
        _COORDINATOR,
        _OF_TRANSACTIONS,
        "UNKNOWN_TOPIC_OR_PARTITION TOPIC_AUTHORIZATION_FAILED OPERATION_NOT_ATTEMPTED CLUSTER_AUTHORIZATION_FAILED",
        since=_fenced_since(2),
    ),
    25: _api(  # AddOffsetsToTxn
        _COORDINATOR, _OF_TRANSACTIONS, "GROUP_AUTHORIZATION_FAILED", since=_fenced_since(2)
    ),
    26: _api(_COORDINATOR, _OF_TRANSACTIONS, since=_fenced_since(2)),  # EndTxn
    27: _api(  # WriteTxnMarkers: Raylog adds POLICY_VIOLATION for linked topics
        _LEADER, _OF_LEADERS, _OF_APPENDS, "TRANSACTION_COORDINATOR_FENCED POLICY_VIOLATION"
    ),
    28: _api(  # TxnOffsetCommit: Java producers before 2.0 treat COORDINATOR_LOAD_IN_PROGRESS as fatal
        _COORDINATOR,
        _OF_GROUPS,
        _OF_MEMBERS,
        _OF_TRANSACTIONS,
        "REQUEST_TIMED_OUT UNKNOWN_TOPIC_OR_PARTITION TOPIC_AUTHORIZATION_FAILED OFFSET_METADATA_TOO_LARGE",
        "INVALID_COMMIT_OFFSET_SIZE UNKNOWN_TOPIC_ID GROUP_ID_NOT_FOUND STALE_MEMBER_EPOCH",
        since={
            "COORDINATOR_LOAD_IN_PROGRESS": (2, _COORDINATOR),
            "GROUP_ID_NOT_FOUND": (6, "ILLEGAL_GENERATION"),
            "STALE_MEMBER_EPOCH": (6, "ILLEGAL_GENERATION"),
        },
    ),
    29: _api(_NEVER, "SECURITY_DISABLED CLUSTER_AUTHORIZATION_FAILED INVALID_REQUEST"),  # DescribeAcls
    30: _api(_CONTROLLER, _OF_CONTROLLERS, "SECURITY_DISABLED POLICY_VIOLATION"),  # CreateAcls
    31: _api(_CONTROLLER, _OF_CONTROLLERS, "SECURITY_DISABLED POLICY_VIOLATION"),  # DeleteAcls
    32: _api(  # DescribeConfigs, which calls the controller for Raylog-specific resource types
        _CONTROLLER,
        "UNKNOWN_TOPIC_OR_PARTITION INVALID_TOPIC_EXCEPTION INVALID_REQUEST",
        "TOPIC_AUTHORIZATION_FAILED GROUP_AUTHORIZATION_FAILED CLUSTER_AUTHORIZATION_FAILED",
    ),
    33: _api(_CONTROLLER, _OF_CONFIGS),  # AlterConfigs
    34: _api(  # AlterReplicaLogDirs
        "REPLICA_NOT_AVAILABLE",
        "CLUSTER_AUTHORIZATION_FAILED INVALID_TOPIC_EXCEPTION KAFKA_STORAGE_ERROR",
        "LOG_DIR_NOT_FOUND UNKNOWN_TOPIC_OR_PARTITION",
    ),
    35: _api("KAFKA_STORAGE_ERROR", "CLUSTER_AUTHORIZATION_FAILED"),  # DescribeLogDirs
    36: _api(_NEVER, "SASL_AUTHENTICATION_FAILED ILLEGAL_SASL_STATE"),  # SaslAuthenticate
    37: _api(_CONTROLLER, _OF_TOPICS, _OF_PARTITIONS, "UNKNOWN_TOPIC_OR_PARTITION"),  # CreatePartitions
    42: _api(_COORDINATOR, _OF_GROUPS, "GROUP_ID_NOT_FOUND NON_EMPTY_GROUP"),  # DeleteGroups
    43: _api(  # ElectLeaders
        _CONTROLLER,
        _OF_CONTROLLERS,
        "UNKNOWN_TOPIC_OR_PARTITION INVALID_TOPIC_EXCEPTION ELECTION_NOT_NEEDED PREFERRED_LEADER_NOT_AVAILABLE",
        "ELIGIBLE_LEADERS_NOT_AVAILABLE",
    ),
    44: _api(_CONTROLLER, _OF_CONFIGS),  # IncrementalAlterConfigs
    45: _api(  # AlterPartitionReassignments
        _CONTROLLER,
        _OF_CONTROLLERS,
        _OF_PARTITIONS,
        "UNKNOWN_TOPIC_OR_PARTITION NO_REASSIGNMENT_IN_PROGRESS REASSIGNMENT_IN_PROGRESS",
    ),
    46: _api(_CONTROLLER, _OF_CONTROLLERS),  # ListPartitionReassignments
    47: _api(  # OffsetDelete
        _COORDINATOR,
        _OF_GROUPS,
        "UNKNOWN_TOPIC_OR_PARTITION TOPIC_AUTHORIZATION_FAILED GROUP_ID_NOT_FOUND NON_EMPTY_GROUP",
        "GROUP_SUBSCRIBED_TO_TOPIC",
    ),
    48: _api(_NEVER, "CLUSTER_AUTHORIZATION_FAILED INVALID_REQUEST UNSUPPORTED_VERSION"),  # DescribeClientQuotas
    49: _api(_CONTROLLER, _OF_CONTROLLERS, "POLICY_VIOLATION"),  # AlterClientQuotas
    50: _api(  # DescribeUserScramCredentials
        _NEVER, "CLUSTER_AUTHORIZATION_FAILED RESOURCE_NOT_FOUND DUPLICATE_RESOURCE"
    ),
    51: _api(  # AlterUserScramCredentials
        _CONTROLLER,
        _OF_CONTROLLERS,
        "RESOURCE_NOT_FOUND DUPLICATE_RESOURCE UNACCEPTABLE_CREDENTIAL UNSUPPORTED_SASL_MECHANISM POLICY_VIOLATION",
    ),
    55: _api(_CONTROLLER, _OF_CONTROLLERS, "UNKNOWN_TOPIC_OR_PARTITION"),  # DescribeQuorum
    60: _api(_NEVER, "UNSUPPORTED_ENDPOINT_TYPE MISMATCHED_ENDPOINT_TYPE INVALID_REQUEST"),  # DescribeCluster
    61: _api(  # DescribeProducers
        _LEADER, "UNKNOWN_TOPIC_OR_PARTITION TOPIC_AUTHORIZATION_FAILED INVALID_TOPIC_EXCEPTION"
    ),
    65: _api(  # DescribeTransactions
        _COORDINATOR,
        "NOT_COORDINATOR COORDINATOR_LOAD_IN_PROGRESS TRANSACTIONAL_ID_NOT_FOUND TRANSACTIONAL_ID_AUTHORIZATION_FAILED",
    ),
    66: _api(_COORDINATOR, "COORDINATOR_LOAD_IN_PROGRESS INVALID_REGULAR_EXPRESSION"),  # ListTransactions
    68: _api(  # ConsumerGroupHeartbeat
        _COORDINATOR,
        _OF_GROUPS,
        "INVALID_REQUEST UNKNOWN_MEMBER_ID FENCED_MEMBER_EPOCH UNSUPPORTED_ASSIGNOR",
        "UNRELEASED_INSTANCE_ID FENCED_INSTANCE_ID",
        "GROUP_MAX_SIZE_REACHED GROUP_ID_NOT_FOUND INVALID_REGULAR_EXPRESSION",
        "TOPIC_AUTHORIZATION_FAILED UNSUPPORTED_VERSION",
    ),
    69: _api(  # ConsumerGroupDescribe
        _COORDINATOR, _OF_GROUPS, "GROUP_ID_NOT_FOUND INVALID_REQUEST TOPIC_AUTHORIZATION_FAILED"
    ),
    71: _api("THROTTLING_QUOTA_EXCEEDED", "INVALID_REQUEST"),  # GetTelemetrySubscriptions
    72: _api(  # PushTelemetry
        "THROTTLING_QUOTA_EXCEEDED",
        "INVALID_REQUEST INVALID_RECORD UNKNOWN_SUBSCRIPTION_ID UNSUPPORTED_COMPRESSION_TYPE TELEMETRY_TOO_LARGE",
    ),
    74: _api(_NEVER, "CLUSTER_AUTHORIZATION_FAILED UNSUPPORTED_VERSION"),  # ListConfigResources
    75: _api(  # DescribeTopicPartitions
        "LEADER_NOT_AVAILABLE",
        "UNKNOWN_TOPIC_OR_PARTITION INVALID_TOPIC_EXCEPTION TOPIC_AUTHORIZATION_FAILED INVALID_REQUEST",
    ),
    76: _api(  # ShareGroupHeartbeat
        _COORDINATOR,
        _OF_GROUPS,
        "INVALID_REQUEST UNKNOWN_MEMBER_ID FENCED_MEMBER_EPOCH GROUP_MAX_SIZE_REACHED GROUP_ID_NOT_FOUND",
        "TOPIC_AUTHORIZATION_FAILED UNSUPPORTED_VERSION",
    ),
    77: _api(  # ShareGroupDescribe
        _COORDINATOR, _OF_GROUPS, "GROUP_ID_NOT_FOUND INVALID_REQUEST TOPIC_AUTHORIZATION_FAILED"
    ),
    78: _api(_LEADER, _OF_LEADERS, _OF_SHARES),  # ShareFetch
    79: _api(_LEADER, _OF_LEADERS, _OF_SHARES),  # ShareAcknowledge
    88: _api(  # StreamsGroupHeartbeat
        _COORDINATOR,
        _OF_GROUPS,
        "INVALID_REQUEST UNKNOWN_MEMBER_ID FENCED_MEMBER_EPOCH GROUP_MAX_SIZE_REACHED GROUP_ID_NOT_FOUND",
        "UNRELEASED_INSTANCE_ID FENCED_INSTANCE_ID TOPIC_AUTHORIZATION_FAILED",
        "STREAMS_INVALID_TOPOLOGY UNSUPPORTED_VERSION",
    ),
    89: _api(  # StreamsGroupDescribe
        _COORDINATOR, _OF_GROUPS, "GROUP_ID_NOT_FOUND INVALID_REQUEST TOPIC_AUTHORIZATION_FAILED"
    ),
    90: _api(_COORDINATOR, _OF_GROUPS, _OF_SHARED_OFFSETS),  # DescribeShareGroupOffsets
    91: _api(_COORDINATOR, _OF_GROUPS, _OF_SHARED_OFFSETS),  # AlterShareGroupOffsets
    92: _api(_COORDINATOR, _OF_GROUPS, _OF_SHARED_OFFSETS),  # DeleteShareGroupOffsets
    93: _api(  # StreamsGroupTopologyDescriptionUpdate
        _COORDINATOR, _OF_GROUPS, "INVALID_REQUEST UNKNOWN_MEMBER_ID GROUP_ID_NOT_FOUND UNSUPPORTED_VERSION"
    ),
}
"""The allowed error codes by API key."""
