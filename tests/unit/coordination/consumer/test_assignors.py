"""The server-side assignors, on fixed and randomly generated groups."""

import random
from collections import Counter
from uuid import UUID

import pytest

from raylog.coordination.consumer.assignors import Candidate, assign_ranges, assign_uniformly

A, B, C = (UUID(int=number) for number in (1, 2, 3))


def candidates(count, topics=frozenset({A}), held=None):
    return {f"m{at}": Candidate(None, topics, (held or {}).get(f"m{at}", {})) for at in range(count)}


def places(share):
    return {(topic_id, number) for topic_id, numbers in share.items() for number in numbers}


def check(members, sizes, shares):
    """Assert that every subscribed partition has exactly one owner, which subscribes to its topic."""
    owners = Counter(place for share in shares.values() for place in places(share))
    assert owners == Counter((topic_id, number) for topic_id, size in sizes.items() for number in range(size))
    assert shares.keys() == members.keys()
    assert all(set(share) <= members[member_id].topics for member_id, share in shares.items())
    assert all(numbers for share in shares.values() for numbers in share.values()), "an empty set is kept"


def again(members, shares, **changed):
    """Return the same members, with ``shares`` as their current assignments."""
    after = {member_id: one._replace(held=shares.get(member_id, {})) for member_id, one in members.items()}
    return {**after, **changed}


def moved(before, after):
    owner = {place: member_id for member_id, share in before.items() for place in places(share)}
    return sum(
        owner.get(place, member_id) != member_id for member_id, share in after.items() for place in places(share)
    )


def test_ranges_put_the_same_partitions_of_equal_topics_together():
    members = candidates(2, frozenset({A, B}))
    shares = assign_ranges(members, {A: 3, B: 3})
    assert shares == {"m0": {A: {0, 1}, B: {0, 1}}, "m1": {A: {2}, B: {2}}}


def test_ranges_order_static_members_first_by_instance_id():
    members = {
        "z": Candidate("i1", frozenset({A}), {}),
        "a": Candidate(None, frozenset({A}), {}),
        "b": Candidate("i2", frozenset({A}), {}),
    }
    assert assign_ranges(members, {A: 3}) == {"z": {A: {0}}, "b": {A: {1}}, "a": {A: {2}}}


@pytest.mark.parametrize("assign", [assign_ranges, assign_uniformly])
@pytest.mark.parametrize("seed", range(40))
def test_every_partition_has_one_owner_after_random_changes(assign, seed):
    rng = random.Random(seed)
    sizes = {topic_id: rng.randint(1, 12) for topic_id in (A, B, C)}
    is_even = rng.random() < 0.5
    members = {}
    shares = {}
    for step in range(12):
        if members and rng.random() < 0.4:
            del members[rng.choice(list(members))]
        else:
            topics = frozenset(sizes) if is_even else frozenset(rng.sample(list(sizes), rng.randint(1, 3)))
            members[f"m{step}"] = Candidate(None, topics, {})
        if rng.random() < 0.3:
            sizes[rng.choice(list(sizes))] += 3
        if not members:
            continue
        members = again(members, shares)
        wanted = frozenset().union(*(member.topics for member in members.values()))
        present = {topic_id: size for topic_id, size in sizes.items() if topic_id in wanted}
        shares = assign(members, present)
        check(members, present, shares)
        if assign is assign_uniformly:
            for topic_id in present:
                loads = {m: len(places(shares[m])) for m, one in members.items() if topic_id in one.topics}
                givers = [loads[m] for m in loads if shares[m].get(topic_id)]
                assert max(givers) - min(loads.values()) <= 1, "a partition could move to who has less"
            same = again(members, shares)
            assert assign(same, present) == shares, "partitions move although nothing has changed"


def test_uniform_moves_no_more_than_it_must():
    members = candidates(4)
    shares = assign_uniformly(members, {A: 12})
    assert {len(places(share)) for share in shares.values()} == {3}
    more = assign_uniformly(again(members, shares, new=Candidate(None, frozenset({A}), {})), {A: 12})
    assert moved(shares, more) == 2
    fewer = again(members, more)
    assert moved(more, assign_uniformly(fewer, {A: 12})) == 2


def test_uniform_reuses_unchanged_assignment_objects():
    members = candidates(3)
    shares = assign_uniformly(members, {A: 6})
    assert all(assign_uniformly(again(members, shares), {A: 6})[m] is shares[m] for m in members)


def test_a_member_with_an_exclusive_topic_leaves_the_shared_topic_to_others():
    members = {"one": Candidate(None, frozenset({A, B}), {}), "two": Candidate(None, frozenset({B}), {})}
    shares = assign_uniformly(members, {A: 4, B: 4})
    assert shares == {"one": {A: {0, 1, 2, 3}}, "two": {B: {0, 1, 2, 3}}}
