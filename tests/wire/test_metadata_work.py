"""The work of all roles for one metadata change does not depend on the number of other partitions."""

import sys

import pytest

from raylog.model.admin import ConfigAlteration, ConfigChange, Move, NewTopic, TopicSelector
from raylog.model.settings.config_key import SET, ResourceType

pytestmark = pytest.mark.long
TRIES = 5
ADDED_TOPICS = 1500


def changes(controller, state, name):
    """Return the steps of one topic's life, by name. Each has one adoption at most, so that their slots never merge."""
    setting = ConfigChange(key="retention.ms", op=SET, value="86400000")
    alteration = ConfigAlteration(resource_type=ResourceType.TOPIC, name=name, changes=(setting,))

    def move():
        other = 3 - state.topic(name).partitions[0].leader_id
        return controller.move_partitions([Move(topic=name, partition=0, to_leader=other)])

    return {
        "create": lambda: controller.create_topics([NewTopic(name=name, partitions=1)]),
        "grow": lambda: controller.create_partitions({name: 2}),
        "configure": lambda: controller.alter_configs([alteration]),
        "move": move,
        "delete": lambda: controller.delete_topics([TopicSelector(name=name)]),
    }


async def carry_out(roles, change):
    """Make a change, and wait until the leaders have carried it out and the gateway knows of it."""
    parts = roles.controller._controller._parts
    assert not any(result.error_code for result in await change())
    totals = parts.metadata.durable.totals
    assert await parts.metadata.wait_until(lambda: not totals().moving and not totals().unadopted, 60)
    await roles.gateways[0]._leaders.routes.newer_than(parts.routes.version - 1, 60)


async def lines_per_life(roles):
    """Count the lines that the event loop executes for a topic's changes. The minimum excludes periodic work."""
    counts = []

    def trace(frame, event, arg):
        counts[-1] += 1
        return trace

    state, before = roles.controller._controller._parts.metadata.durable, sys.gettrace()
    for number in range(TRIES + 1):
        counts.append(0)
        sys.settrace(trace)
        try:
            for change in changes(roles.controller, state, f"changing.{number}").values():
                await carry_out(roles, change)
            await roles.controller.status()
        finally:
            sys.settrace(before)
    return min(counts[1:])  # each includes what the leaders did for the previous deletion


def test_a_topics_changes_do_not_visit_the_other_topics(make_cluster):
    cluster = make_cluster(leaders_per_class=2)
    roles = cluster._running
    few = cluster.run(lines_per_life(roles))
    quiet = [NewTopic(name=f"quiet.{number}", partitions=4) for number in range(ADDED_TOPICS)]
    cluster.run(carry_out(roles, lambda: roles.controller.create_topics(quiet)), 120)
    many = cluster.run(lines_per_life(roles))
    assert many - few < 2 * 4 * ADDED_TOPICS, "less than two lines for each added partition"
