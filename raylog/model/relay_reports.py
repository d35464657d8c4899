"""What a gateway tells ``raylog doctor`` about its node's relay folder."""

from enum import StrEnum
from typing import Final

RELAY_STATUS: Final = "relay"
"""The name under which ``ZONE_TRAFFIC_RESOURCE`` returns the status of the responding gateway's relay."""
RELAY_PROBE_RESOURCE: Final = 110
"""A Raylog-specific resource type, for which DescribeConfigs runs a step of the probe. The resource's name is
``write:ID``, ``read:ID`` or ``remove:ID``, where 32 hexadecimal digits identify the probe's file."""
PROBE_BYTES: Final = 64 << 10


class RelayProblem(StrEnum):
    OFF = "off"
    """The gateway was started without the setting."""
    MISSING = "missing"
    """The folder does not exist, or a read did not find the written bytes."""
    SILENT = "silent"
    FAILED = "failed"
    """Any other error, such as a full file system."""
