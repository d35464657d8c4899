"""Tracks the cluster's links, and keeps one client for the source cluster of each."""

import asyncio
from collections.abc import Callable, Iterable

from raylog.model.ids import TopicId, are_in_same_range
from raylog.model.links import Link
from raylog.model.standby import PRIMARY_LINK, Primary
from raylog.source.cluster import SourceCluster
from raylog.source.settings import addresses

OpenSource = Callable[[Link], SourceCluster]


class Sources:
    """The cluster's links, as last received from the controller, with a Kafka client for each link's source cluster.

    On a standby cluster, the primary is kept separately in ``primary``, because it is read through its bucket and needs
    no Kafka client.
    """

    def __init__(self, open_source: OpenSource) -> None:
        self._open = open_source
        self._links: dict[str, Link] = {}
        self._clusters: dict[str, SourceCluster] = {}
        self._closing: set[asyncio.Task[None]] = set()
        self.has_received_links = False
        """Whether the controller has sent the links since this leader started. Until then, partitions that the leader
        log records as linked must not be written to, because they may since have been promoted."""
        self.version = -1
        """The version of the assignments that carried the links. Progress reports include it
        (``ControllerClient.report_copied``)."""
        self.primary: Primary | None = None
        """This standby cluster's primary, or None if the cluster is not a standby."""
        self._next_producer_id = 0

    def configure(self, links: Iterable[Link], version: int, next_producer_id: int = 0) -> None:
        """Replace the known links with the controller's latest list, and close the clients of links that were deleted
        or have new connection settings.

        ``version`` is that of the controller's update. ``next_producer_id`` identifies this cluster's range of producer
        ids, which distinguishes them from a source cluster's.
        """
        self.has_received_links = True
        self._next_producer_id = next_producer_id
        self.version = version
        self._links = {link.name: link for link in links}
        self.primary = Primary.of(self._links.pop(PRIMARY_LINK)) if PRIMARY_LINK in self._links else None
        for name, cluster in list(self._clusters.items()):
            link = self._links.get(name)
            if link is None or _connection(link) != _connection(cluster.link):
                del self._clusters[name]
                self._close(cluster)
            else:
                cluster.link = link

    def link(self, name: str) -> Link | None:
        return self._links.get(name)

    def links(self) -> tuple[Link, ...]:
        return tuple(self._links.values())

    def has_producer(self, producer_id: int) -> bool:
        """Return whether the producer id was allocated by a source cluster instead of this one."""
        return not are_in_same_range(producer_id, self._next_producer_id)

    def failback_link(self, topic_id: TopicId) -> str | None:
        """Return the link through which this promoted topic is replicated back to its source, or None."""
        return next((each.name for each in self.links() if topic_id in each.kept and topic_id in each.promoted), None)

    def is_returning(self, topic_id: TopicId) -> bool:
        """Return whether writes to a promoted topic are paused because it is failing back to its source cluster."""
        return any(topic_id in each.held and topic_id in each.promoted for each in self.links())

    def have_same_source(self, one: str, other: str) -> bool:
        """Return whether two links copy from the same cluster, judging by a shared bootstrap address."""
        links = [link for link in (self.link(one), self.link(other)) if link is not None]
        return len(links) == 2 and not set(addresses(links[0].bootstrap)).isdisjoint(addresses(links[1].bootstrap))

    def one_link_per_source(self, counts: Callable[[str], bool]) -> tuple[str, ...]:
        """Return one link name per distinct source cluster. A link is considered only if ``counts(name)`` is true."""
        found: list[str] = []
        for name in filter(counts, self._links):
            if not any(self.have_same_source(name, other) for other in found):
                found.append(name)
        return tuple(found)

    def cluster(self, name: str) -> SourceCluster:
        """Return the client for a link's source cluster, creating it if necessary. The link must exist."""
        cluster = self._clusters.get(name)
        if cluster is None:
            cluster = self._clusters[name] = self._open(self._links[name])
        return cluster

    def stop(self) -> None:
        """Close all connections. Idempotent."""
        for cluster in self._clusters.values():
            self._close(cluster)
        self._clusters.clear()

    def _close(self, cluster: SourceCluster) -> None:
        task = asyncio.get_running_loop().create_task(cluster.close())
        self._closing.add(task)
        task.add_done_callback(self._closing.discard)


def changed_topics(before: Iterable[Link], after: Iterable[Link]) -> list[TopicId]:
    """Return the topics whose promotion or failback differs between two versions of the links, and those that must be
    replicated back through a new client."""
    old_links, new_links = ({link.name: link for link in links} for links in (before, after))
    changed: set[TopicId] = set()
    for name in old_links.keys() | new_links.keys():
        absent = Link(name=name, bootstrap="")
        old, new = old_links.get(name, absent), new_links.get(name, absent)
        if old is new:
            continue
        changed.update(old.held ^ new.held, old.promoted ^ new.promoted)
        changed.update(old.kept ^ new.kept, old.returned ^ new.returned)
        if _connection(old) != _connection(new):
            changed.update(new.kept)
    return sorted(changed)


def _connection(link: Link) -> tuple[object, ...]:
    return link.bootstrap, dict(link.settings)
