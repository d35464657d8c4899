"""The response to each offset request, by group state and sender. The expected errors follow Kafka 4.4's ClassicGroup
(validateOffsetCommit, validateOffsetDelete, validateDeleteGroup), and its GroupMetadataManager for groups that do not
exist."""

from collections.abc import Callable
from typing import Any

import pytest
from kio.schema.errors import ErrorCode

from tests.harness import coordinator_requests as requests

NONE = ErrorCode.none
NOT_FOUND = ErrorCode.group_id_not_found
GENERATION = ErrorCode.illegal_generation
UNKNOWN = ErrorCode.unknown_member_id
REBALANCE = ErrorCode.rebalance_in_progress
NON_EMPTY = ErrorCode.non_empty_group
SUBSCRIBED = ErrorCode.group_subscribed_to_topic

STATES = ("Dead", "Empty", "PreparingRebalance", "CompletingRebalance", "Stable")
"""Dead: there is no such group."""


def in_state(driver: Any, state: str, **values: Any) -> tuple[str, int]:
    """Put the group into ``state``, and return its first member and the generation."""
    if state == "Dead":
        return "member", 1
    (member,), generation = driver.stable_group(**values)
    if state == "Empty":
        driver.leave(member)
    elif state == "PreparingRebalance":
        driver.new_member(**values)
    elif state == "CompletingRebalance":
        generation = driver.answer(driver.join(member, **values)).generation_id
    assert driver.state() == state
    return member, generation


ASKING: dict[str, Callable[[str, int], dict[str, Any]]] = {
    "nobody": lambda member, generation: {},
    "a member": lambda member, generation: {"member_id": member, "generation": generation},
    "a member of before": lambda member, generation: {"member_id": member, "generation": generation - 1},
    "a member without generation": lambda member, generation: {"member_id": member},
    "a stranger": lambda member, generation: {"member_id": "ghost", "generation": generation},
    "a generation": lambda member, generation: {"generation": generation},
    "an unknown instance": lambda member, generation: {
        "member_id": member,
        "generation": generation,
        "group_instance_id": "nobody",
    },
}

COMMITS = {
    # OffsetCommit in each state, then TxnOffsetCommit.
    "nobody": ((NONE, NONE, UNKNOWN, UNKNOWN, UNKNOWN), (NONE, NONE, NONE, NONE, NONE)),
    "a member": ((NOT_FOUND, UNKNOWN, NONE, REBALANCE, NONE), (NOT_FOUND, UNKNOWN, NONE, NONE, NONE)),
    "a member of before": (
        (NOT_FOUND, UNKNOWN, GENERATION, GENERATION, GENERATION),
        (NOT_FOUND, UNKNOWN, GENERATION, GENERATION, GENERATION),
    ),
    "a member without generation": (
        (NONE, NONE, GENERATION, GENERATION, GENERATION),
        (NONE, NONE, GENERATION, GENERATION, GENERATION),
    ),
    "a stranger": ((NOT_FOUND, *[UNKNOWN] * 4), (NOT_FOUND, *[UNKNOWN] * 4)),
    "a generation": ((NOT_FOUND, *[UNKNOWN] * 4), (NOT_FOUND, *[UNKNOWN] * 4)),
    "an unknown instance": ((NOT_FOUND, *[UNKNOWN] * 4), (NOT_FOUND, *[UNKNOWN] * 4)),
}


@pytest.mark.parametrize("state", STATES)
@pytest.mark.parametrize("asking", ASKING)
@pytest.mark.parametrize("producer", [None, (1, 0)], ids=["OffsetCommit", "TxnOffsetCommit"])
def test_who_may_commit(eager: Any, state: str, asking: str, producer: tuple[int, int] | None) -> None:
    values = ASKING[asking](*in_state(eager, state))
    expected = COMMITS[asking][producer is not None][STATES.index(state)]
    assert eager.commit_error(42, producer=producer, **values) is expected
    if producer is not None:
        eager.end_transaction(*producer, is_commit=True)
    assert eager.committed() == (42 if expected is NONE else -1)


OTHERS = {
    "DeleteGroups": (NOT_FOUND, NONE, NON_EMPTY, NON_EMPTY, NON_EMPTY),
    "OffsetDelete of a topic that is read": (NOT_FOUND, NONE, SUBSCRIBED, SUBSCRIBED, SUBSCRIBED),
    "OffsetDelete of another topic": (NOT_FOUND, NONE, NONE, NONE, NONE),
    "OffsetFetch": (NONE, NONE, NONE, NONE, NONE),
}


@pytest.mark.parametrize("state", STATES)
@pytest.mark.parametrize("request_name", OTHERS)
def test_deletions_and_fetches_in_each_group_state(eager: Any, state: str, request_name: str) -> None:
    in_state(eager, state)
    topics = {"other" if "another" in request_name else "orders": [0]}
    match request_name.split()[0]:
        case "DeleteGroups":
            found = eager.delete()
        case "OffsetFetch":
            (found,) = [each.error_code for each in eager.fetched(topics).values()]
        case _:
            result = eager.delete_offsets(topics)
            (found,) = requests.codes(result) or [result.error_code]
    assert found is OTHERS[request_name][STATES.index(state)]


@pytest.mark.parametrize("state", STATES)
def test_offsets_of_other_protocols_are_deleted_only_without_members(eager: Any, state: str) -> None:
    in_state(eager, state, protocol_type="connect", protocols=(("compatible", b""),))
    expected = (NOT_FOUND, NONE, NON_EMPTY, NON_EMPTY, NON_EMPTY)[STATES.index(state)]
    assert eager.delete_offsets({"orders": [0]}).error_code is expected


def test_only_non_transactional_commits_keep_a_members_session_alive(eager: Any) -> None:
    (member,), generation = eager.stable_group()
    own = {"member_id": member, "generation": generation}
    eager.advance(9_000)
    assert eager.commit_error(1, **own) is NONE
    eager.advance(9_000)
    assert eager.commit_error(2, producer=(1, 0), **own) is NONE
    eager.advance(1_000)
    assert eager.state() == "Empty"
