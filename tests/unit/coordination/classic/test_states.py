"""The table says something for every state, and the groups that the other tests drive go by it."""

from raylog.coordination.classic.group import DEAD, EMPTY, TRANSITIONS, GroupState

STATES = set(GroupState)


def test_no_state_is_left_out() -> None:
    assert TRANSITIONS.keys() == STATES


def test_every_state_is_reached_from_an_empty_group_and_can_end() -> None:
    reached, todo = {EMPTY}, [EMPTY]
    while todo:
        for state in TRANSITIONS[todo.pop()] - reached:
            reached.add(state)
            todo.append(state)
    assert reached == STATES
    assert all(DEAD in TRANSITIONS[state] for state in STATES - {DEAD})


def test_states_are_named_as_kafka_names_them() -> None:
    names = {"Empty", "PreparingRebalance", "CompletingRebalance", "Stable", "Dead"}
    assert {state.value for state in GroupState} == names
