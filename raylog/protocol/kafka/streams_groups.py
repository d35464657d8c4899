"""The message classes for streams groups (KIP-1071)."""

from kio.schema.streams_group_describe.v1.request import StreamsGroupDescribeRequest
from kio.schema.streams_group_describe.v1.response import StreamsGroupDescribeResponse
from kio.schema.streams_group_heartbeat.v1.request import StreamsGroupHeartbeatRequest
from kio.schema.streams_group_heartbeat.v1.response import StreamsGroupHeartbeatResponse
from kio.schema.streams_group_topology_description_update.v0.request import StreamsGroupTopologyDescriptionUpdateRequest
from kio.schema.streams_group_topology_description_update.v0.response import (
    StreamsGroupTopologyDescriptionUpdateResponse,
)
