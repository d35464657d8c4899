"""Which ACLs and client quotas of a source come along, and what happens when they change on either side."""

from dataclasses import replace
from uuid import UUID

import pytest

from raylog.controller.links.rights import SourceRights, follow_rights
from raylog.controller.metadata.records import (
    AclsChanged,
    ClientQuotasSet,
    LeaderAdded,
    LinkConfigured,
    TopicCreated,
    TopicsPromoted,
    TopicsReturned,
)
from raylog.controller.metadata.state import MetadataState
from raylog.model.acls import Acl, Operation, Pattern, Permission, Resource

ALICE = (("user", "alice"),)


def acl(name, *, resource=Resource.TOPIC, pattern=Pattern.LITERAL, operation=Operation.READ, user="alice", deny=False):
    return Acl(resource, name, pattern, f"User:{user}", "*", operation, Permission.DENY if deny else Permission.ALLOW)


@pytest.fixture
def state():
    """A link with the topics 'orders' and 'orders-eu', and no others."""
    state = MetadataState()
    state.apply(LeaderAdded(leader_id=1, wal_class="file"))
    state.apply(LinkConfigured(name="old", bootstrap="k:1", settings={}, topics=("orders.*",)))
    for number, name in enumerate(("orders", "orders-eu")):
        state.apply(TopicCreated(topic_id=UUID(int=number), name=name, configs={}, leaders=(1,), link="old"))
    return state


def follow(state, acls=(), quotas=None, users=(), moved=()):
    """Follow a source that says this. Returns what does not come along."""
    seen = SourceRights(acls=acls, quotas=quotas, users=users, notes=())
    decided = follow_rights(state, state.links["old"], seen, moved)
    for record in decided.records:
        state.apply(record)
    state.validate()
    assert follow_rights(state, state.links["old"], seen, moved).records == (), "the second look finds something to do"
    return " ".join(decided.notes)


def test_what_is_new_in_the_source_is_made_here_and_what_it_takes_away_goes(state):
    first, second = acl("orders"), acl("g", resource=Resource.GROUP)
    follow(state, [first, second])
    assert set(state.acls) == {first, second}
    follow(state, [second])
    assert set(state.acls) == {second}


def test_what_was_changed_here_stays_until_the_source_changes_the_same(state):
    theirs, ours = acl("orders"), acl("orders", user="bob")
    follow(state, [theirs])
    state.apply(AclsChanged(created=(ours,), deleted=(theirs,)))
    follow(state, [theirs])
    assert set(state.acls) == {ours}
    follow(state, [])
    follow(state, [theirs])
    assert set(state.acls) == {ours, theirs}


def test_a_source_that_does_not_tell_its_acls_takes_none_away(state):
    follow(state, [acl("orders")])
    follow(state, None)
    assert set(state.acls) == {acl("orders")}


def promote(state, *names):
    state.apply(TopicsPromoted(topic_ids=tuple(state.topic_ids[name] for name in names)))


@pytest.mark.parametrize("deny", [False, True])
@pytest.mark.parametrize(
    "patterns",
    [
        [("orders", Pattern.LITERAL), ("orders-eu", Pattern.LITERAL)],
        [("ord", Pattern.PREFIXED)],
        [("*", Pattern.LITERAL)],
    ],
)
def test_a_removal_applies_to_linked_topics_and_reaches_promoted_ones_at_their_failback(state, patterns, deny):
    follow(state, [acl(name, pattern=pattern, deny=deny) for name, pattern in patterns])
    promote(state, "orders")
    follow(state, [])
    assert set(state.acls) == {acl("orders", deny=deny)}
    state.apply(TopicsReturned(topic_ids=(state.topic_ids["orders"],)))
    follow(state, [])
    assert not state.acls


def test_nothing_is_removed_once_all_topics_are_promoted(state):
    acls = [acl("*"), acl("*", resource=Resource.GROUP, user="bob"), acl("t", resource=Resource.TRANSACTIONAL_ID)]
    follow(state, acls, {ALICE: {"producer_byte_rate": 5.0}})
    promote(state, "orders", "orders-eu")
    follow(state, [], {})
    assert set(state.acls) == set(acls)
    assert state.client_quotas[ALICE].values == {"producer_byte_rate": 5.0}


def test_a_spared_pattern_does_not_reach_a_topic_that_is_linked_later(state):
    follow(state, [acl("*")])
    promote(state, "orders", "orders-eu")
    follow(state, [])
    state.apply(TopicCreated(topic_id=UUID(int=9), name="orders-us", configs={}, leaders=(1,), link="old"))
    follow(state, [])
    assert set(state.acls) == {acl("orders"), acl("orders-eu")}


def test_a_pattern_that_was_deleted_here_does_not_return_for_promoted_topics(state):
    follow(state, [acl("*")])
    promote(state, "orders")
    state.apply(AclsChanged(deleted=(acl("*"),)))
    follow(state, [])
    assert not state.acls


@pytest.mark.parametrize("resource", [Resource.GROUP, Resource.TRANSACTIONAL_ID])
def test_other_acls_and_quotas_stay_only_for_users_whose_topics_are_all_promoted(state, resource):
    topics = [acl("orders"), acl("orders", user="bob"), acl("orders-eu", user="bob")]
    others = [acl("*", resource=resource, user=user) for user in ("alice", "bob", "carol")]
    entities = ALICE, (("user", "bob"),), (("user", None),), (("client-id", "etl"),)
    follow(state, topics + others, {entity: {"producer_byte_rate": 5.0} for entity in entities})
    promote(state, "orders")
    follow(state, topics, {})
    assert set(state.acls) == {*topics, others[0]}
    assert set(state.client_quotas) == {ALICE}


def test_a_group_that_has_moved_keeps_its_acls(state):
    topics = [acl("orders"), acl("orders-eu")]
    follow(state, [*topics, acl("app-", resource=Resource.GROUP, pattern=Pattern.PREFIXED)])
    promote(state, "orders")
    follow(state, topics, moved=None)
    follow(state, topics, moved=("app-moved", "other"))
    assert set(state.acls) == {*topics, acl("app-moved", resource=Resource.GROUP)}


def test_an_acl_does_not_reach_topics_that_are_not_the_links(state):
    everything, prefix = acl("*"), acl("orders", pattern=Pattern.PREFIXED)
    follow(state, [everything, acl("payments")])
    assert set(state.acls) == {everything}, "the cluster has no other topics"
    state.apply(TopicCreated(topic_id=UUID(int=9), name="orders-own", configs={}, leaders=(1,)))
    follow(state, [everything, prefix])
    assert set(state.acls) == {everything, acl("orders"), acl("orders-eu")}


def test_who_administers_the_source_does_not_administer_this_cluster(state):
    alter = acl("kafka-cluster", resource=Resource.CLUSTER, operation=Operation.ALTER, user="root")
    write = acl("kafka-cluster", resource=Resource.CLUSTER, operation=Operation.IDEMPOTENT_WRITE)
    assert "grant them to User:root here with kafka-acls.sh" in follow(state, [alter, write])
    assert set(state.acls) == {write}


def test_quotas_come_along_by_their_changes(state):
    follow(state, [], {ALICE: {"producer_byte_rate": 5.0, "consumer_byte_rate": 6.0}})
    state.apply(ClientQuotasSet(entity=ALICE, quotas={"producer_byte_rate": 9.0}))
    follow(state, [], {ALICE: {"producer_byte_rate": 5.0, "consumer_byte_rate": 7.0}})
    assert state.client_quotas[ALICE].values == {"producer_byte_rate": 9.0, "consumer_byte_rate": 7.0}
    follow(state, [], {})
    assert ALICE not in state.client_quotas


def test_quotas_other_than_byte_rates_are_replicated_only_on_request(state):
    address = (("ip", "10.0.0.1"),)
    rates = {"producer_byte_rate": 5.0, "request_percentage": 50.0, "controller_mutation_rate": 2.0}
    quotas = {ALICE: rates, address: {"connection_creation_rate": 9.0}}
    for all_quotas in (False, True, False):
        state.apply(LinkConfigured.of(replace(state.links["old"], all_quotas=all_quotas)))
        assert ("--all-quotas" in follow(state, [], quotas)) != all_quotas
        here = {entity: each.values for entity, each in state.client_quotas.items()}
        assert here == (quotas if all_quotas else {ALICE: {"producer_byte_rate": 5.0}})


def test_what_is_not_replicated_is_named(state):
    notes = follow(state, [], {ALICE: {"request_percentage": 50.0}}, users=("alice",))
    assert "request_percentage are not replicated" in notes
    assert not state.client_quotas
    assert "if this cluster requires authentication, run 'raylog users set' for alice" in notes
