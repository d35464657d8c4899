"""Metadata versions, which determine the features that a cluster can use, like Kafka's ``metadata.version``.

A new cluster starts with the newest version. An upgraded cluster keeps its version until an operator runs ``raylog
upgrade finish``. Until then it writes nothing that the earlier Raylog cannot read, so its nodes can be rolled back.
"""

from dataclasses import dataclass
from typing import Final

METADATA_VERSION: Final = 16
"""The newest metadata version."""
METADATA_VERSION_MIN: Final = 5
"""The oldest metadata version that Raylog can write, used by Raylog 0.1."""

LINKS_SINCE: Final = 7
"""The first version with links to other clusters."""
GROUPS_SINCE: Final = 7
"""The first version with Kafka's new consumer group protocol, share groups and streams groups."""
UPLOADS_SPREAD_SINCE: Final = 8
"""The first version that spreads uploads over key prefixes. Earlier leaders would miscalculate the age of such
uploads."""
BRANCHES_SINCE: Final = 9
"""The first version with branches. Earlier versions would delete objects that branches need."""
REPLICATED_OFFSETS_SINCE: Final = 11
"""The first version in which every leader of a standby cluster activates replicated group offsets, so that a promotion
can wait for all of them."""
ZONE_PATHS_SINCE: Final = 12
"""The first version in which all roles support the paths that avoid cross-zone traffic. Earlier versions would misread
uploads for LogAppendTime topics."""
REGISTRY_TABLES_SINCE: Final = 12
"""The first version that accepts ``raylog.table.schema=registry``."""
RETENTION_DEFAULTS_SINCE: Final = 13
"""The first version that records the configuration file's retention defaults, for copies of the cluster."""
INDEX_PAGES_SINCE: Final = 13
"""The first version in which leaders move old index rows to pages in the bucket."""
HANDOVER_CONFIGS_SINCE: Final = 13
"""The first version in which every leader can receive the settings of the partitions that it must hand over."""
PARTNERS_SINCE: Final = 14
"""The first version with partner brokers, and in which all roles support the paths and reports that build on them."""
UPSERTS_SINCE: Final = 14
"""The first version with the settings of upsert tables. Earlier table tasks would ignore them and append."""
CUTS_SINCE: Final = 15
"""The first version in which gateways give an overloaded producer's backlog back. Earlier controllers lack the calls
that keep its batches in order across brokers."""
RELAY_SINCE: Final = 15
"""The first version in which gateways offer the relay. Earlier leaders would take the offer for a malformed request."""
BATCH_TABLES_SINCE: Final = 15
"""The first version in which gateways send their clients' batches to leaders in shared tables."""
TABLE_OPTIONS_SINCE: Final = 15
"""The first version with ``raylog.table.json`` and ``raylog.table.siblings``. Earlier table tasks would ignore them."""
ROLE_WATCH_SINCE: Final = 16
"""The first version in which gateways and the controller watch each other. Earlier ones would seem to hang."""
STANDBY_CONTROLLER_SINCE: Final = 16
"""The first version with a standby controller. Earlier roles would not call it, and would fence it and its leaders."""
COLUMN_NAMES_SINCE: Final = 16
"""The first version with ``raylog.table.column.names``. Earlier table tasks would ignore it."""
SHARE_LIMIT_SINCE: Final = 16
"""The first version in which a share group's coordinator limits the records that a fetch acquires. Earlier ones would
acquire all that the gateway has read."""
ALL_QUOTAS_SINCE: Final = 16
"""The first version with quotas other than byte rates. Earlier roles would not enforce them, and earlier controllers
would fail the calls that carry one."""
KEPT_UPLOADS_SINCE: Final = 16
"""The first version in which garbage collection keeps uploads for a leader that is down. Earlier tasks would fail on
that argument."""

FEATURES_BY_VERSION: Final = {
    6: "manual replica assignments, replication factors, per-broker settings, client metrics subscriptions",
    7: "links to other clusters, group settings, and Kafka's newer group protocols: consumer, share and streams groups",
    8: "uploads spread over key prefixes, for more than 800 gateways with raylog.produce.path=bucket",
    9: "branches of the bucket",
    10: "changing a topic's WAL class",
    11: "standby promotion that waits until every coordinator has the replicated group offsets",
    12: "less cross-zone traffic: uploads for compacted and LogAppendTime topics, and new records fetched once per "
    "zone; raylog.table.schema=registry",
    13: "index pages, with which failover and memory do not depend on retained bytes; standby clusters, branches and "
    "backups that know the retention defaults of the configuration file",
    14: "partner brokers, which balance the gateways and keep the requests per byte constant as the cluster grows; "
    "upsert tables and raylog.table.transform",
    15: "the relay between zones; redirects for producers with a backlog, so that added nodes relieve an overload; "
    "less CPU time for small batches; raylog.table.json and raylog.table.siblings",
    16: "restarts of hung gateways and controllers, and other brokers for their clients; the standby controller, "
    "with which a cluster survives the loss of the head's zone; raylog.table.column.names; full responses for share "
    "consumers that get records again; quotas for request time, connections and partition changes",
}
"""The features that each metadata version introduces."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RoleVersion:
    """The newest metadata version that one process supports. This shows whether the process has been upgraded."""

    role: str
    """The name of the process."""
    node: str
    metadata_version: int
    """The newest metadata version that the process supports, or 0 if it does not respond."""
