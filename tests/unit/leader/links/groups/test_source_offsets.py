"""The offsets of a group in both clusters: the source's count, and those of topics that it does not have stay here."""

from types import SimpleNamespace

from kio.schema.errors import ErrorCode

from raylog.coordination import commits
from raylog.coordination.offsets import GroupOffsets
from raylog.coordination.records import CommittedOffset
from raylog.leader.links.groups.source_coordinators import SourceCoordinators
from raylog.leader.links.groups.source_offsets import changed, committed, fetched, kept, to_keep
from raylog.protocol.refusals import commit_response
from tests.harness import coordinator_requests as requests

LINKS = {"linked": "legacy", "promoted": None, "own": None, "another": "other"}
"""The topics here, each with its link."""
TOPICS = SimpleNamespace(
    link_of=LINKS.get,
    id_of=lambda topic: topic if topic in LINKS else None,
    partition_count=lambda topic: 2 if topic in LINKS else 0,
)
UNKNOWN = ErrorCode.unknown_topic_or_partition


def found(**values):
    """``own=5``: offset 5 in partition 0 of topic ``own``."""
    offsets = GroupOffsets()
    for topic, offset in values.items():
        offsets.put(topic, 0, CommittedOffset(offset=offset, commit_timestamp_ms=1))
    return offsets


def copy(**values):
    return kept(found(**values))


def seen_by_clients(request, there, here):
    """What a client gets for its request if both clusters have these offsets."""
    response = fetched(request, commits.fetch(there, request), commits.fetch(here, request), TOPICS, "legacy")
    return {topic: one.committed_offset for (topic, _), one in requests.offsets_in(response).items()}


def test_commits_for_topics_that_the_source_does_not_have_are_taken_here():
    request = requests.commit(*(requests.offset(1, topic=topic) for topic in LINKS)).request
    answer = commit_response(request, [UNKNOWN, ErrorCode.none, UNKNOWN, UNKNOWN])
    result, kept = committed(request, answer, TOPICS, "legacy")
    assert requests.codes(result) == [UNKNOWN, ErrorCode.none, ErrorCode.none, ErrorCode.none]
    assert [one.topic for one in kept] == ["promoted", "own", "another"]


def test_offsets_of_linked_topics_are_only_the_sources():
    request = requests.fetch(dict.fromkeys(LINKS, (0,))).request
    seen = seen_by_clients(request, found(promoted=7), found(linked=3, promoted=6, own=5, another=4))
    assert seen == {"linked": -1, "promoted": 7, "own": 5, "another": 4}


def test_tools_that_ask_for_all_offsets_see_those_of_topics_that_exist_here():
    seen = seen_by_clients(requests.fetch().request, found(linked=1, elsewhere=2), found(linked=0, own=5))
    assert seen == {"linked": 1, "own": 5}


async def test_the_copy_loses_what_the_source_has_deleted_and_keeps_what_it_never_had():
    one = SimpleNamespace(committed_offset=8, metadata="")
    seen = SimpleNamespace(offsets={("linked", 0): one, ("linked", 9): one, ("elsewhere", 0): one})
    wanted = to_keep(seen, TOPICS)
    assert list(wanted) == [("linked", 0)]
    known = copy(linked=7, promoted=6, own=5)
    assert [one.offset for one in changed(wanted, known)] == [8]
    assert changed(wanted, copy(linked=8)) == []

    async def metadata(topics):
        codes = {"promoted": ErrorCode.none, "own": UNKNOWN}
        return SimpleNamespace(topics=[SimpleNamespace(name=name, error_code=codes[name]) for name in topics])

    sources = SimpleNamespace(link=str, cluster=lambda _: SimpleNamespace(metadata=metadata))
    assert await SourceCoordinators(sources, None, None).gone("legacy", known, wanted) == (("promoted", 0),)
