"""A small topology cannot make its coordinator plan without bound."""

import pytest

from raylog.coordination.streams.topology import StatusCode, plan, repartition_sizes
from raylog.model.errors import InvalidError
from tests.harness.streams_topology import application, internal_topic, subtopology


def test_many_subtopologies_of_one_large_topic_get_no_tasks():
    def planned(count):
        return plan(application(*(subtopology(str(at), "large") for at in range(count))), {"large": 10_000})

    assert len(planned(50).tasks) == 50
    assert not planned(51).tasks
    assert planned(51).status.code is StatusCode.INCORRECTLY_PARTITIONED_TOPICS


@pytest.mark.long
def test_a_very_long_chain_in_reverse_order_is_rejected():
    links = [
        subtopology(str(at), repartition_sources=(internal_topic(f"t{at}"),), sinks=(f"t{at + 1}",))
        for at in range(5_000)
    ]
    first = subtopology("first", "input", sinks=("t0",))
    assert repartition_sizes(application(first, *links), {"input": 3})["t5000"] == 3
    with pytest.raises(InvalidError, match="too long"):
        repartition_sizes(application(*reversed(links), first), {"input": 3})
