"""All golden files."""

from tests.golden.backfills import BACKFILLS
from tests.golden.branches import BRANCHES
from tests.golden.consumer_groups import CONSUMER_GROUPS
from tests.golden.erasure import ERASURE
from tests.golden.identity import IDENTITIES
from tests.golden.index_pages import INDEX_PAGES
from tests.golden.kafka import KAFKA
from tests.golden.metadata import METADATA
from tests.golden.objects import OBJECTS
from tests.golden.share_groups import SHARE_GROUPS
from tests.golden.standby import FOLLOWERS
from tests.golden.streams_groups import STREAMS_GROUPS
from tests.golden.takeover import TAKEOVER
from tests.golden.wal import FILE_WAL, ZONE_WAL

GOLDEN = [
    *OBJECTS,
    *INDEX_PAGES,
    *BACKFILLS,
    *BRANCHES,
    *FOLLOWERS,
    *IDENTITIES,
    *ERASURE,
    *TAKEOVER,
    *METADATA,
    *FILE_WAL,
    *ZONE_WAL,
    *KAFKA,
    *CONSUMER_GROUPS,
    *SHARE_GROUPS,
    *STREAMS_GROUPS,
]

EARLIER = ["slot-v1.bin", "data-object-meta-v1.bin", "segment-v1.bin", "handover-v1.bin"]
"""Files of smaller parts, which the tests of ``raylog.storage`` keep."""
