"""Routing deltas reproduce the full table, and cost the same however large that is."""

import cProfile
import pickle
from dataclasses import replace
from functools import cached_property
from random import Random
from uuid import UUID

import pytest

from raylog.controller.metadata import records
from raylog.controller.metadata.changes import MetadataChanges
from raylog.controller.metadata.state import MetadataState
from raylog.controller.routes import RouteMaker
from raylog.coordination.known_cluster import KnownCluster
from raylog.gateway.leaders.routing import OutOfReach, RouteFollower, RouteIndex
from raylog.model import route_deltas
from raylog.model.acls import Acl
from raylog.model.routing import EMPTY_ROUTING_TABLE
from tests.harness.routes import stale_values, table_differences, unreported
from tests.unit.controller.metadata.test_state import NAMES, RULES, decide


class Publisher:
    def __init__(self):
        self.state, self.version, self.rng = MetadataState(), 0, Random(1)
        self.restart()

    def restart(self):
        self.version += 1
        self.maker = self.new_maker()

    def new_maker(self):
        return RouteMaker(RULES, self.state, self.version)

    def apply(self, steps):
        """Apply records, and the steps that ``decide`` knows."""
        applied, changes = [], MetadataChanges()
        for step in steps:
            for record in decide(self.state, self.rng, step) if isinstance(step, tuple) else [step]:
                self.state.apply(record, changes)
                applied.append(record)
        return applied, changes

    def publish(self, applied, changes):
        self.version += 2
        self.maker.advance(self.version, applied, changes)


class Subscriber:
    def __init__(self):
        self.routes = RouteFollower(None, None, None, None, own_node="x")
        self.cluster = KnownCluster.of(EMPTY_ROUTING_TABLE)

    def poll(self, maker):
        """Apply the next update and use all derived state. Return the update's size."""
        version = self.routes.table.version
        sent = pickle.dumps(maker.delta(version) or maker.table())
        self.routes.offer(pickle.loads(sent))
        self.cluster = KnownCluster.of(self.routes.table, self.cluster, self.routes.changes_since(version))
        for name, member in vars(RouteIndex).items():
            if isinstance(member, cached_property) and name != "clients_write_to_bucket":
                getattr(self.routes.index, name)
        self.routes.index.partners(1, None)
        self.seen = seen_by_groups(self.cluster)
        return len(sent)


def seen_by_groups(cluster):
    return cluster.topics.by_id.keys(), cluster.topics.matching("a|b"), cluster.visible(frozenset("123"), "a", "::1")


def random_steps(rng, state):
    for _ in range(rng.choice((1, 1, 2, 8))):
        name, node, wal = rng.choice(NAMES), rng.choice("xyz"), rng.choice(("file", "object"))
        n, m, flag = rng.randint(1, 4), rng.randint(1, 4), rng.random() < 0.5
        if rng.random() < 0.05 and (topic := state.topic(name)):  # the id returns, perhaps under another name
            yield "delete", name
            if not state.topic(name):
                free = rng.choice([each for each in NAMES if not state.topic(each)])
                yield records.TopicCreated(topic_id=topic.topic_id, name=free, configs={}, leaders=(1,) * n)
        yield rng.choice([
            *[("create", name, n, wal, False), ("adopt", n), ("move", name, n, m), ("release", n, m)] * 2,
            ("enlarge", name, n + m), ("delete", name), ("configure", name, n), ("reassign", name, n, (1, 2, 3), m),
            ("wal", name, wal), ("follow wal", name, n), ("register", n, m), ("broker", node, n), ("retire", node),
            ("drain", node, flag, False), ("brokers", n), ("one_broker", n, m % 3), ("subscribe", name, flag),
            ("password", name, n if flag else None), ("acls", {n}, {m}), ("quotas", name, n % 3), ("link", "l", n),
            ("linked topic", name, "l", n), ("promote", name), ("return", name),
            records.GroupConfigured(group=name, configs={"k": str(n)} if flag else {}),
            records.BrokersConfigured(configs={"super.users": f"User:{name}", "message.max.bytes": str(n)}),
            records.PartnersAssigned(partners=(records.Partnership(n, "", (m,) if flag else ()),)),
            records.DeploymentStarted(deployment_id=str(n)),
        ])  # fmt: skip


@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.long) for seed in range(1, 20))])
def test_state_built_from_deltas_equals_state_built_from_scratch(seed, monkeypatch):
    """Subscribers lag, some beyond the history, and the controller restarts."""
    monkeypatch.setattr(route_deltas, "_HISTORY_ENTRIES_MAX", 250)
    rng, publisher = Random(seed), Publisher()
    subscribers = [(share, Subscriber(), []) for share in (1, 0.3, 0.1)]
    for _ in range(100):
        publisher.publish(*publisher.apply(random_steps(rng, publisher.state)))
        if rng.random() < 0.03:
            publisher.restart()
        full = publisher.new_maker().table()
        for share, subscriber, past in subscribers:
            if rng.random() < share:
                routes = subscriber.routes
                subscriber.poll(publisher.maker)
                routes.note_out_of_reach(OutOfReach(nodes=frozenset("y" if rng.random() < 0.1 else "")))
                assert not list(table_differences(routes.table, full))
                assert not list(stale_values(routes.index))
                assert subscriber.seen == seen_by_groups(KnownCluster.of(full))
                for topic in routes.table.topics.values():
                    routes.index.settings(topic)
                    assert len(subscriber.cluster.topics.by_id[topic.topic_id].partitions) == len(topic.partitions)
                past.append((routes.table, full))
                old, old_full = rng.choice(past[-5:])
                assert not list(unreported(old, routes.table, routes.changes_since(old.version)))
                assert not list(table_differences(old, old_full)), "an earlier table was modified"


def created(number, partitions):
    return records.TopicCreated(topic_id=UUID(int=number + 1), name=f"t{number}", configs={}, leaders=(1,) * partitions)


def cluster_of(topics, partitions, acls):
    publisher, subscriber = Publisher(), Subscriber()
    rules = records.AclsChanged(created=tuple(Acl(2, f"t{n}", 3, "User:a", "*", 3, 3) for n in range(acls)), deleted=())
    steps = [("create", "a", 2, "file", False), ("register", 1, 1), ("register", 2, 1), ("broker", "x", 1), rules]
    publisher.publish(*publisher.apply([*steps, *(created(n, partitions) for n in range(topics)), ("adopt", 1)]))
    subscriber.poll(publisher.maker)
    return publisher, subscriber


def cost_of(step, *size):
    """Return the bytes and the function calls that it takes to publish and apply a change."""
    publisher, subscriber = cluster_of(*size)
    before, slot = subscriber.routes.table, publisher.apply([step])
    with cProfile.Profile() as profile:
        publisher.publish(*slot)
        size_bytes = subscriber.poll(publisher.maker)
    assert replace(subscriber.routes.table, version=before.version) != before
    return size_bytes, sum(entry.callcount for entry in profile.getstats())


@pytest.mark.parametrize("size", [(300, 2, 300), (1, 600, 300)])
@pytest.mark.parametrize(
    "step", [("move", "t0", 1, 2), created(9999, 3), ("register", 1, 2), ("configure", "t0", 5), ("password", "a", 1)]
)
def test_a_change_costs_the_same_in_a_large_cluster(step, size):
    (small_bytes, small_calls), (large_bytes, large_calls) = cost_of(step, 1, 2, 1), cost_of(step, *size)
    assert large_bytes == small_bytes < 1000
    assert large_calls < small_calls + 100


def test_a_new_acl_is_sent_alone():
    assert cost_of(("acls", {1}, ()), 1, 2, 300)[0] < 300


def test_subscribers_with_the_same_version_share_one_update():
    publisher, subscriber = cluster_of(1, 2, 1)
    publisher.publish(*publisher.apply([("register", 1, 2)]))
    version = subscriber.routes.table.version
    assert publisher.maker.delta(version) is publisher.maker.delta(version) is not None


def test_caches_survive_the_full_table_of_a_restarted_controller():
    publisher, subscriber = cluster_of(2, 2, 1)
    before = subscriber.routes.index
    publisher.apply([("move", "t0", 1, 2)])
    publisher.restart()
    subscriber.poll(publisher.maker)
    after, changes = subscriber.routes.index, subscriber.routes.changes_since(before.table.version)
    assert (changes.partitions, changes.topics, changes.leaders) == ({"t0": {0}}, set(), set())
    assert after.authorizer is before.authorizer
    assert after.table.topics["t1"] is before.table.topics["t1"]
