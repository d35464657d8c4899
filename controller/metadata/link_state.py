"""Applies the metadata records that change links and the promotion state of their topics."""

from collections.abc import Callable, Mapping
from dataclasses import replace

from raylog.controller.metadata import records
from raylog.controller.metadata.entities import TopicState
from raylog.model.ids import TopicId
from raylog.model.links import Link


def apply_to_links(
    links: dict[str, Link],
    topics: Mapping[TopicId, TopicState],
    record: records.LinkRecord,
    store: Callable[[TopicState], None],
) -> bool:
    """Update ``links`` in place for a metadata record that changes a link or the promotion state of its topics, and
    pass each changed topic to ``store``. Deleted topics are ignored. Returns whether leaders must be notified."""
    match record:
        case records.LinkConfigured():
            present = links.get(record.name, Link(name=record.name, bootstrap=""))
            links[record.name] = replace(present, **vars(record))
            return True
        case records.LinkDeleted():
            gone = links.pop(record.name)
            for topic_id in gone.kept & gone.promoted:
                store(replace(topics[topic_id], followed_by=""))
            return True
        case records.SourceGivenUp():
            links[record.name] = replace(links[record.name], is_given_up=True)
            return True
        case records.SourceTopicsIdentified():
            link = links[record.name]
            links[record.name] = replace(link, source_ids={**link.source_ids, **record.source_ids})
            return True
        case records.SourceLeft():
            link = links[record.name]
            links[record.name] = replace(link, left_at={**link.left_at, **record.end_offsets})
            return True
    own = _by_link(links, topics, record)
    for name, ids in own.items():
        link = links[name]
        match record:
            case records.TopicsHeld():
                links[name] = replace(link, held=link.held | ids if record.is_held else link.held - ids)
            case records.TopicsToPromote():
                to_promote = link.to_promote | ids if record.is_ordered else link.to_promote - ids
                links[name] = replace(link, to_promote=to_promote)
            case records.SourceKept():
                links[name] = replace(link, kept=link.kept | ids if record.is_kept else link.kept - ids)
            case records.TopicsPromoted():
                links[name] = replace(
                    link, held=link.held - ids, to_promote=link.to_promote - ids, promoted=link.promoted | ids
                )
                for topic_id in ids:
                    followed_by = name if topic_id in link.kept else ""
                    store(replace(topics[topic_id], link="", followed_by=followed_by))
            case records.TopicsReturned():
                links[name] = replace(
                    link,
                    held=link.held - ids,
                    promoted=link.promoted - ids,
                    returned=link.returned | ids,
                    is_given_up=False,
                    left_at=_without(link.left_at, *(topics[topic_id].name for topic_id in ids)),
                )
                for topic_id in ids:
                    store(replace(topics[topic_id], link=name, followed_by=""))
    return bool(own) and not isinstance(record, records.TopicsToPromote | records.SourceKept)


def forget_topic(links: dict[str, Link], topic: TopicState) -> None:
    """Remove a deleted topic from its link, and make the link ignore the source's topic of that name."""
    for link in list(links.values()):
        if topic.is_of(link):
            gone = {topic.topic_id}
            links[link.name] = replace(
                link,
                held=link.held - gone,
                to_promote=link.to_promote - gone,
                promoted=link.promoted - gone,
                kept=link.kept - gone,
                returned=link.returned - gone,
                ignored=(*link.ignored, topic.name),
                source_ids=_without(link.source_ids, topic.name),
                left_at=_without(link.left_at, topic.name),
            )


def _without[T](by_topic: Mapping[str, T], *names: str) -> dict[str, T]:
    rest = dict(by_topic)
    for name in names:
        rest.pop(name, None)
    return rest


def _by_link(
    links: Mapping[str, Link], topics: Mapping[TopicId, TopicState], record: records.TopicsRecord
) -> dict[str, set[TopicId]]:
    """Group the topic ids in a promotion or failback record by the name of their link.

    Topics that the record cannot affect are omitted: deleted topics, and those in the wrong state, such as an
    unpromoted topic in a failback record.
    """
    found: dict[str, set[TopicId]] = {}
    for topic_id in record.topic_ids:
        topic = topics.get(topic_id)
        if topic is None:
            continue
        name = "" if isinstance(record, records.TopicsReturned) else topic.link
        if not topic.link and isinstance(record, records.TopicsReturned | records.TopicsHeld):
            name = next((link.name for link in links.values() if topic_id in link.promoted), "")
        if name:
            found.setdefault(name, set()).add(topic_id)
    return found
