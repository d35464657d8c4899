"""A member of a share group."""

from dataclasses import dataclass, field

from raylog.coordination.messages import Assignment


@dataclass(frozen=True, slots=True, kw_only=True)
class ShareMetadata:
    """The metadata that a member reports in its heartbeats."""

    rack_id: str | None = None
    client_id: str = ""
    client_host: str = ""
    topic_names: tuple[str, ...] = ()


@dataclass(slots=True, kw_only=True, eq=False)
class ShareMember:
    member_id: str
    metadata: ShareMetadata = field(default_factory=ShareMetadata)
    epoch: int = 0
    """The group epoch last sent to the member. Neither this field nor the following ones are persisted."""
    share: Assignment = field(default_factory=dict)
    """The partitions that the uniform assignor gave the member. The shares of different members do not overlap."""
    assigned: Assignment = field(default_factory=dict)
    """The partitions that the member consumes, normally those in ``share``. If the assignor gave the member none, it
    consumes one partition together with another member."""
    last_sent: Assignment | None = None
    """The assignment as of the last heartbeat response."""
