"""How the group commands interpret responses and reset positions."""

from types import SimpleNamespace

from raylog.client.groups import Group, _assigned, _listed


def test_a_member_of_a_streams_group_reads_the_topics_of_its_active_tasks() -> None:
    parts = [
        SimpleNamespace(subtopology_id="0", source_topics=("orders",), repartition_source_topics=()),
        SimpleNamespace(
            subtopology_id="1", source_topics=(), repartition_source_topics=(SimpleNamespace(name="by-user"),)
        ),
    ]
    group = SimpleNamespace(topology=SimpleNamespace(subtopologies=parts))
    tasks = [SimpleNamespace(subtopology_id=name, partitions=numbers) for name, numbers in (("0", (0, 2)), ("1", (1,)))]
    member = SimpleNamespace(assignment=SimpleNamespace(active_tasks=tasks))
    assert list(_assigned(group, member)) == [("orders", 0), ("orders", 2), ("by-user", 1)]


def test_old_brokers_do_not_say_what_kind_a_group_is() -> None:
    old = SimpleNamespace(group_id="g")
    new = SimpleNamespace(group_id="g", group_state="PreparingRebalance", group_type="Classic")
    assert _listed(old) == Group(name="g", kind="unknown", state="unknown")
    assert _listed(new) == Group(name="g", kind="classic", state="preparing_rebalancing")
