"""The report behind ``raylog status --address``."""

from raylog.controller.placement.node import Node
from raylog.model.admin import NewTopic

A, B = (Node(name=name, start_id=f"start-{name}", mounts={"file": "", "object": ""}) for name in "ab")


async def test_a_leader_without_partitions_shows_its_node_only_while_the_node_exists(cluster) -> None:
    controller = await cluster.start((), nodes=[A], leaders_per_class=1)
    await controller.create_topics([NewTopic(name="t", partitions=1)], timeout_ms=0)
    await controller.see_nodes([A, B])

    async def shown() -> list[tuple[str | None, bool]]:
        return [(leader["node"], leader["needed"]) for leader in (await controller.status())["leaders"]]

    assert await shown() == [("a", True), ("b", False)]
    await controller.see_nodes([A])
    assert await shown() == [("a", True), (None, False)]
    await controller.see_nodes([A, B])
    assert await shown() == [("a", True), ("b", False)]
