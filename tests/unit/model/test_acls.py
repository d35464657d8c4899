"""Who may do what by a list of ACLs, as Kafka's StandardAuthorizer decides."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raylog.model.acls import Acl, AclFilter, Authorizer, Operation, Pattern, Permission, Resource
from raylog.model.errors import InvalidError

READ, WRITE, DESCRIBE, ALL = Operation.READ, Operation.WRITE, Operation.DESCRIBE, Operation.ALL
TOPIC, GROUP = Resource.TOPIC, Resource.GROUP


def acl(name="orders", operation=READ, *, user="alice", host="*", prefix=False, deny=False, resource=TOPIC):
    pattern = Pattern.PREFIXED if prefix else Pattern.LITERAL
    permission = Permission.DENY if deny else Permission.ALLOW
    return Acl(resource, name, pattern, f"User:{user}", host, operation, permission)


def may(acls, operation=READ, name="orders", *, user="alice", host="10.0.0.1", resource=TOPIC, **settings):
    return Authorizer(acls, **settings).allows(user, host, operation, resource, name)


@pytest.mark.parametrize(
    ("acls", "is_allowed"),
    [
        ([], False),
        ([acl()], True),
        ([acl("*")], True),
        ([acl("ord", prefix=True)], True),
        ([acl("ord")], False),
        ([acl("orders-eu", prefix=True)], False),
        ([acl(user="*")], True),
        ([acl(user="bob")], False),
        ([acl(host="10.0.0.1")], True),
        ([acl(host="10.0.0.2")], False),
        ([acl(operation=ALL)], True),
        ([acl(operation=WRITE)], False),
        ([acl(resource=GROUP)], False),
        ([acl(), acl(deny=True)], False),
        ([acl("*", deny=True), acl()], False),
        ([acl(), acl(deny=True, user="bob")], True),
        ([acl(), acl(operation=ALL, deny=True, user="*")], False),
        ([acl(), acl(operation=DESCRIBE, deny=True)], True),
    ],
)
def test_reading_a_topic(acls, is_allowed):
    assert may(acls) == is_allowed


@pytest.mark.parametrize(
    ("allowed", "asked", "is_allowed"),
    [
        (READ, DESCRIBE, True),
        (WRITE, DESCRIBE, True),
        (Operation.DELETE, DESCRIBE, True),
        (Operation.ALTER, DESCRIBE, True),
        (Operation.CREATE, DESCRIBE, False),
        (Operation.ALTER_CONFIGS, Operation.DESCRIBE_CONFIGS, True),
        (DESCRIBE, READ, False),
    ],
)
def test_some_permissions_imply_others_but_denials_do_not(allowed, asked, is_allowed):
    assert may([acl(operation=allowed)], asked) == is_allowed
    assert may([acl(operation=ALL), acl(operation=allowed, deny=True)], asked) == (allowed != asked)


@pytest.mark.parametrize(
    ("written", "host"),
    [
        ("10.0.0.1", "10.0.0.1"),
        ("::ffff:10.0.0.1", "10.0.0.1"),
        ("0:0:0:0:0:0:0:1", "0:0:0:0:0:0:0:1"),
        ("::1", "0:0:0:0:0:0:0:1"),
        ("2001:DB8::a", "2001:db8:0:0:0:0:0:a"),
    ],
)
def test_a_host_is_an_address_however_it_is_written(written, host):
    assert may([acl(host=written)], host=host)
    assert not may([acl(), acl(host=written, deny=True)], host=host)
    assert may([acl(), acl(host=written, deny=True)], host="10.0.0.9")
    everything = AclFilter(Resource.ANY, None, Pattern.ANY, None, host, Operation.ANY, Permission.ANY)
    assert everything.fits(acl(host=written))
    assert not everything.fits(acl())


@pytest.mark.parametrize(
    ("written", "inside", "outside"),
    [
        ("10.1.0.0/16", "10.1.255.255", "10.2.0.0"),
        ("10.1.2.3/16", "10.1.0.0", "10.0.0.1"),
        ("10.1.2.3/32", "10.1.2.3", "10.1.2.4"),
        ("0.0.0.0/0", "10.0.0.1", "0:0:0:0:0:0:0:1"),
        ("2001:db8::/32", "2001:db8:0:0:0:0:0:a", "2001:db9:0:0:0:0:0:a"),
        ("fe80::/10", "fe80:0:0:0:0:0:0:1%eth0", "10.0.0.1"),
    ],
)
def test_a_host_may_be_a_network(written, inside, outside):
    """KIP-1276."""
    acl(host=written).check()
    assert may([acl(host=written)], host=inside)
    assert not may([acl(host=written)], host=outside)
    assert not may([acl(), acl(host=written, deny=True)], host=inside)
    assert may([acl(), acl(host=written, deny=True)], host=outside)


def test_principals_of_other_types_are_kept_and_are_nobody():
    of_a_group = acl()._replace(principal="Group:alice")
    of_a_group.check()
    assert not may([of_a_group])
    assert may([acl(), of_a_group._replace(permission=Permission.DENY)])
    assert not may([acl()._replace(principal="Group:*")])


def test_super_users_may_do_everything():
    denied = [acl(operation=ALL, deny=True, user="*")]
    assert may(denied, super_users="User:bob; User:alice")
    assert not may(denied, super_users="User:bob")


def test_by_default_everybody_may_use_what_no_acl_is_about():
    assert may([acl("other")], allows_by_default=True)
    assert not may([acl(user="bob")], allows_by_default=True)


def test_whether_there_is_any_topic_to_write_to():
    def any_topic(*acls):
        return Authorizer(acls).allows_any("alice", "h", WRITE, TOPIC)

    assert any_topic(acl(operation=WRITE))
    assert any_topic(acl("a", ALL, prefix=True))
    assert not any_topic(acl(operation=READ), acl(operation=WRITE, user="bob"))
    assert not any_topic(acl(operation=WRITE), acl("*", WRITE, deny=True))


@pytest.mark.parametrize(
    ("allowed", "denied", "remains"),
    [
        ("ab", "ab", False),
        ("ab", "a…", False),
        ("ab", "ab…", False),
        ("ab…", "a…", False),
        ("ab…", "ab…", False),
        ("*", "*", False),
        ("ab", "a", True),
        ("ab", "abc…", True),
        ("ab…", "ab", True),
        ("ab…", "abc…", True),
        ("*", "a…", True),
        ("*", "*…", True),
    ],
)
def test_a_permission_counts_unless_a_denial_cancels_all_of_it(allowed, denied, remains):
    def entry(name, deny):
        return acl(name.removesuffix("…"), WRITE, prefix=name.endswith("…"), deny=deny)

    assert Authorizer([entry(allowed, False), entry(denied, True)]).allows_any("alice", "h", WRITE, TOPIC) is remains


@pytest.mark.parametrize(
    ("name", "pattern", "found"),
    [
        (None, Pattern.ANY, ["*", "orders", "ord…", "x"]),
        ("orders", Pattern.LITERAL, ["orders"]),
        ("orders", Pattern.ANY, ["orders"]),
        ("ord", Pattern.PREFIXED, ["ord…"]),
        ("orders", Pattern.MATCH, ["*", "orders", "ord…"]),
        (None, Pattern.PREFIXED, ["ord…"]),
    ],
)
def test_filters_find_acls_by_their_names(name, pattern, found):
    acls = {"*": acl("*"), "orders": acl(), "ord…": acl("ord", prefix=True), "x": acl("x")}
    wanted = AclFilter(Resource.ANY, name, pattern, None, None, Operation.ANY, Permission.ANY)
    assert [text for text, each in acls.items() if wanted.fits(each)] == found


@pytest.mark.parametrize(
    "change",
    [
        {"resource": 1},
        {"resource": 9},
        {"resource": 4},
        {"name": ""},
        {"pattern": 2},
        {"principal": "alice"},
        {"principal": "User:"},
        {"principal": ":alice"},
        {"host": ""},
        {"host": "10.0.0.0/33"},
        {"host": "10.0.0.0/255.0.0.0"},
        {"host": "10.0.0/8"},
        {"host": "/8"},
        {"host": "example.com/8"},
        {"host": "::/129"},
        {"operation": 1},
        {"operation": 77},
        {"permission": 1},
    ],
)
def test_an_acl_that_cannot_be_is_refused(change):
    acl().check()
    with pytest.raises(InvalidError):
        acl()._replace(**change).check()


NAMES = st.text("ab*", min_size=1, max_size=4)


@given(st.lists(st.builds(acl, NAMES, prefix=st.booleans(), resource=st.sampled_from([TOPIC, GROUP]))), NAMES)
def test_an_acl_counts_exactly_where_it_is_about_the_resource(acls, name):
    assert may(acls, name=name) == any(each.applies_to(TOPIC, name) for each in acls)


def test_a_decision_does_not_scan_the_acls_of_other_resources(monkeypatch):
    """A client may ask about every topic, and there may be an ACL for each."""
    looks = []
    for method in ("applies_to", "is_for"):
        look = getattr(Acl, method)
        monkeypatch.setattr(Acl, method, lambda *args, look=look: (looks.append(args), look(*args))[1])
    acls = [acl(f"{kind}-{number}", prefix=kind == "team") for number in range(500) for kind in ("topic", "team")]
    assert may(acls, name="topic-77")
    assert may(acls, name="team-77.orders")
    assert len(looks) < 10
