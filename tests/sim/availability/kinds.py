"""The kinds of lasting fault, and the clusters that can survive each."""

from enum import Enum, auto
from random import Random
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from tests.sim.shape import Shape


class LastingFault(Enum):
    """See ``tests.sim.availability.faults``."""

    HUNG_GATEWAY = auto()
    HUNG_GATEWAY_WITHOUT_RAY = auto()
    HUNG_LEADER = auto()
    HUNG_LEADER_WITHOUT_RAY = auto()
    HUNG_CONTROLLER = auto()
    HUNG_CONTROLLER_WITHOUT_RAY = auto()
    UNSTARTABLE_GATEWAY = auto()
    UNSTARTABLE_LEADER = auto()
    DEAD_TARGET = auto()
    LOST_NODE = auto()
    LOST_ZONE = auto()
    LOST_MOUNT = auto()
    LOST_BUCKET_ROUTE = auto()
    LOST_HEAD_ZONE = auto()
    CUT_HEAD_ZONE = auto()

    @property
    def needs_standby(self) -> bool:
        return self in (LastingFault.LOST_HEAD_ZONE, LastingFault.CUT_HEAD_ZONE)

    @property
    def can_disable_the_head(self) -> bool:
        return self.needs_standby or self in (LastingFault.LOST_NODE, LastingFault.LOST_BUCKET_ROUTE)

    @property
    def takes_a_leader_offline(self) -> bool:
        return self in (LastingFault.HUNG_LEADER_WITHOUT_RAY, LastingFault.DEAD_TARGET)

    def is_survivable(self, shape: Shape) -> bool:
        match self:
            case LastingFault.HUNG_GATEWAY | LastingFault.HUNG_LEADER | LastingFault.HUNG_CONTROLLER:
                return True
            case LastingFault.LOST_ZONE:
                return shape.has_zones
            case LastingFault.LOST_HEAD_ZONE | LastingFault.CUT_HEAD_ZONE:
                return shape.has_standby
            case LastingFault.LOST_MOUNT:
                return shape.gateways > 1 and "file" in shape.wal_classes and shape.is_wal_shared
            case _:
                return shape.gateways > 1

    @classmethod
    def drawn(cls, shape: Shape, rng: Random) -> LastingFault:
        """Few clusters can lose a mount or their head, so those often do."""
        faults = [fault for fault in cls if fault.is_survivable(shape)]
        rare = (cls.LOST_MOUNT, *(fault for fault in faults if shape.has_standby and fault.can_disable_the_head))
        return rng.choices(faults, [4 if fault in rare else 1 for fault in faults])[0]
