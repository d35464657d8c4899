"""Which quota a client has, and what may be set."""

import pytest

from raylog.model.client_quotas import ClientQuotas, Ledger, QuotaTable, altered, checked_entity
from raylog.model.errors import InvalidError

PRODUCE, CONSUME = "producer_byte_rate", "consumer_byte_rate"
BY_PRECEDENCE = [
    ({"user": "u", "client-id": "c"}, ("u", "c")),
    ({"user": "u", "client-id": None}, ("u", "c")),
    ({"user": "u"}, ("u", "")),
    ({"user": None, "client-id": "c"}, ("u", "c")),
    ({"user": None, "client-id": None}, ("u", "c")),
    ({"user": None}, ("u", "")),
    ({"client-id": "c"}, ("", "c")),
    ({"client-id": None}, ("", "c")),
]
"""As Kafka's documentation lists them, each with whose bytes are counted together."""


def quotas(entity, **values):
    return ClientQuotas(entity=checked_entity(entity.items()), values=values)


@pytest.mark.parametrize("first", range(len(BY_PRECEDENCE)))
def test_the_most_special_quota_counts(first):
    table = QuotaTable(
        PRODUCE, [quotas(entity, producer_byte_rate=100 + i) for i, (entity, _) in enumerate(BY_PRECEDENCE)][first:]
    )
    assert table.find("u", "c") == (PRODUCE, BY_PRECEDENCE[first][1], 100 + first)


def test_an_entity_without_a_quota_of_this_key_is_passed_over():
    table = QuotaTable(
        PRODUCE, [quotas({"client-id": "c"}, consumer_byte_rate=1), quotas({"client-id": None}, producer_byte_rate=2)]
    )
    assert table.find("u", "c") == (PRODUCE, ("", "c"), 2)
    assert QuotaTable(CONSUME, []).find("u", "c") is None
    assert QuotaTable(PRODUCE, [quotas({"client-id": "other"}, producer_byte_rate=1)]).find("u", "c") is None


def test_quotas_are_set_replaced_and_taken_away():
    entity = checked_entity([("user", None), ("client-id", "c")])
    assert entity == (("client-id", "c"), ("user", None))
    changes = [(PRODUCE, 5.0), (CONSUME, None), ("request_percentage", None)]
    assert altered(entity, {PRODUCE: 1.0, CONSUME: 2.0}, changes) == {PRODUCE: 5.0}


@pytest.mark.parametrize(
    ("entity", "message"),
    [
        ([], "is empty"),
        ([("group", "x")], "no quotas for a 'group'"),
        ([("user", "")], "name of the user is empty"),
        ([("ip", "::1"), ("user", "x")], "ip entity cannot be combined"),
        ([("ip", "broker.invalid")], "not a valid IP address"),
        ([("ip", "10.0.0.0/8")], "not a valid IP address"),
    ],
)
def test_an_entity_that_cannot_be_is_refused(entity, message):
    with pytest.raises(InvalidError, match=message):
        checked_entity(entity)


@pytest.mark.parametrize(
    ("entity", "key", "value", "message"),
    [
        ("client-id", PRODUCE, 0.0, "at least 1"),
        ("client-id", PRODUCE, -1.0, "at least 1"),
        ("client-id", PRODUCE, 1.5, "whole number"),
        ("client-id", PRODUCE, float("nan"), "whole number"),
        ("client-id", PRODUCE, float("inf"), "whole number"),
        ("client-id", PRODUCE, 1e30, "whole number"),
        ("client-id", "nonsense", 1.0, "no quota 'nonsense'"),
        ("client-id", "request_percentage", 0.0, "greater than 0"),
        ("user", "controller_mutation_rate", float("nan"), "greater than 0"),
        ("user", "connection_creation_rate", 1.0, "for an entity of this kind"),
        ("ip", "request_percentage", 1.0, "for an entity of this kind"),
        ("ip", PRODUCE, 1.0, "for an entity of this kind"),
        ("ip", "connection_creation_rate", 0.5, "whole number of connections"),
        ("ip", "connection_creation_rate", 2.0**31, "at most 2147483647"),
    ],
)
def test_a_quota_that_cannot_be_is_refused(entity, key, value, message):
    with pytest.raises(InvalidError, match=message):
        altered(((entity, "x"),), {}, [(key, value)])


@pytest.mark.parametrize("key", ["request_percentage", "controller_mutation_rate"])
@pytest.mark.parametrize("value", [0.001, 250.5])
def test_request_and_mutation_quotas_may_be_fractions(key, value):
    assert altered((("user", "x"),), {}, [(key, value)]) == {key: value}


def test_an_address_has_its_own_quota_in_any_spelling_or_else_a_separate_default_quota():
    key = "connection_creation_rate"
    own = quotas({"ip": "::1"}, connection_creation_rate=5)
    table = QuotaTable(key, [own, quotas({"ip": None}, connection_creation_rate=9)])
    assert table.find_address("0:0:0:0:0:0:0:1") == (key, ("0:0:0:0:0:0:0:1", ""), 5)
    assert table.find_address("10.0.0.1") == (key, ("10.0.0.1", ""), 9)
    assert QuotaTable(key, [own]).find_address("10.0.0.1") is None


def test_a_ledger_forgets_accounts_that_are_paid_off_and_keeps_the_others():
    ledger = Ledger()
    ledger.charge("debtor", 10_000, 0)
    for number in range(5000):
        ledger.charge(number, 1, number)
    assert len(ledger) <= 1001
    assert ledger.debt_s("debtor", 5000) == 5000
