"""The state of a standby cluster, which is read-only and replicates all topics from the bucket of its primary
(``Primary``).

The metadata represents the primary as a link whose address is the bucket's URL. Topics keep the ids that they have in
the primary.
"""

from dataclasses import dataclass
from enum import StrEnum
from typing import Final
from uuid import UUID

from raylog.model.ids import TopicId, TopicPartition
from raylog.model.links import Link

PRIMARY_LINK: Final = "@parent"
"""The reserved name of a standby cluster's link to its primary."""
READ_ONLY: Final = "This cluster is a standby and is read-only: write to its primary, or run 'raylog standby promote'."

OpenTransaction = tuple[TopicPartition, int]
"""A partition, and the transaction's first offset in that partition."""


class Stage(StrEnum):
    """The progress of a standby cluster's promotion. Stages only advance."""

    FOLLOWING = "following"
    GROUPS = "groups"
    """The standby catches up with the primary's group offsets and records."""
    ENDING = "ending"
    """Replication has stopped and producers wait. Leaders end the open transactions, and then coordinators activate the
    replicated offsets."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Primary:
    url: str
    cluster_id: str = ""
    """The primary's cluster id. Empty until its bucket has been read."""
    slot: int = 0
    """The slot of the primary's metadata log that the standby's topics reflect. A bucket replica that lags behind this
    slot cannot change them."""
    stage: Stage = Stage.FOLLOWING
    committed: frozenset[OpenTransaction] = frozenset()
    """Transactions that the primary has committed without writing their markers."""
    defers_offsets: bool = False
    """Whether coordinators import no group offsets in ``GROUPS``, when the primary may still commit newer ones."""
    activates_offsets: bool = False
    """Whether the promotion has reached the point where coordinators activate the replicated group offsets. It is
    stored as a flag within ``ENDING``."""

    @classmethod
    def of(cls, link: Link) -> Primary:
        named = [text.split(":") for text in link.settings["committed"].split()]
        return cls(
            url=link.bootstrap,
            cluster_id=link.cluster_id,
            slot=int(link.settings["slot"]),
            stage=Stage(link.settings["stage"]),
            committed=frozenset(
                (TopicPartition(TopicId(UUID(topic_id)), int(number)), int(offset))
                for topic_id, number, offset in named
            ),
            defers_offsets="defers_offsets" in link.settings,
            activates_offsets="activates_offsets" in link.settings,
        )

    @property
    def link(self) -> Link:
        committed = " ".join(f"{topic_id}:{number}:{offset}" for (topic_id, number), offset in sorted(self.committed))
        settings = {"slot": str(self.slot), "stage": self.stage.value, "committed": committed}
        if self.defers_offsets:
            settings["defers_offsets"] = "true"
        if self.activates_offsets:
            settings["activates_offsets"] = "true"
        return Link(name=PRIMARY_LINK, bootstrap=self.url, cluster_id=self.cluster_id, settings=settings)
