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
)
from raylog.controller.metadata.state import MetadataState
from raylog.model.acls import Acl, Operation, Pattern, Permission, Resource

ALICE = (("user", "alice"),)


def acl(name, *, resource=Resource.TOPIC, pattern=Pattern.LITERAL, operation=Operation.READ, user="alice"):
    return Acl(resource, name, pattern, f"User:{user}", "*", operation, Permission.ALLOW)


@pytest.fixture
def state():
    """A link with the topics 'orders' and 'orders-eu', and no others."""
    state = MetadataState()
    state.apply(LeaderAdded(leader_id=1, wal_class="file"))
    state.apply(LinkConfigured(name="old", bootstrap="k:1", settings={}, topics=("orders.*",)))
    for number, name in enumerate(("orders", "orders-eu")):
        state.apply(TopicCreated(topic_id=UUID(int=number), name=name, configs={}, leaders=(1,), link="old"))
    return state


def follow(state, acls=(), quotas=None, users=()):
    """Follow a source that says this. Returns what does not come along."""
    seen = SourceRights(acls=acls, quotas=quotas, users=users, notes=())
    decided = follow_rights(state, state.links["old"], seen)
    for record in decided.records:
        state.apply(record)
    state.validate()
    assert follow_rights(state, state.links["old"], seen).records == (), "the second look finds something to do"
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


def test_nothing_is_taken_away_once_a_topic_is_promoted(state):
    follow(state, [acl("orders"), acl("orders-eu")], {ALICE: {"producer_byte_rate": 5.0}})
    state.apply(TopicsPromoted(topic_ids=(UUID(int=0),)))
    follow(state, [], {})
    assert set(state.acls) == {acl("orders"), acl("orders-eu")}
    assert state.client_quotas[ALICE].values == {"producer_byte_rate": 5.0}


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
