"""Rules that make users of certificates' names, held to what Kafka 4.1's ``SslPrincipalMapper`` makes of the same."""

import pytest

from raylog.model.errors import InvalidError
from raylog.model.security import PrincipalMapping
from raylog.model.settings import broker_config

DUKE = "CN=Duke,OU=ServiceUsers,O=Org,C=US"
ADMIN = "CN=duke,OU=SME,O=mycp,L=Fulton,ST=MD,C=US"
COMMA = r"CN=a\,b,OU=ServiceUsers,O=Org"
NAMES = (DUKE, ADMIN, "cn=x", COMMA, "CN=Ab")
SERVICE = "RULE:^CN=(.*?),OU=ServiceUsers.*$/$1/"
SIX_GROUPS = "RULE:^CN=(.*?),OU=(.*?),O=(.*?),L=(.*?),ST=(.*?),C=(.*?)$"

OF_KAFKA = {
    "DEFAULT": NAMES,
    "  DEFAULT  ": NAMES,
    ", ,DEFAULT,": NAMES,
    "DEFAULT,RULE:x/y/": NAMES,
    "": (None,) * 5,
    ",": (None,) * 5,
    SERVICE: ("Duke", None, None, r"a\,b", None),
    f"{SERVICE}L, {SIX_GROUPS}/$1@$2/L, RULE:^.*[Cc][Nn]=([a-zA-Z0-9.]*).*$/$1/L, DEFAULT": (
        ("duke", "duke@sme", "x", r"a\,b", "ab")
    ),
    f"{SERVICE}U,DEFAULT": ("DUKE", ADMIN, "cn=x", r"A\,B", "CN=Ab"),
    "RULE:.*/$0-/U": tuple(f"{name.upper()}--" for name in NAMES),
    "RULE:CN=(.*?)/[$1]/, DEFAULT": tuple(name.replace("CN=", "[]") for name in NAMES),
    r"RULE:^CN=([^,]+).*$/a\$1\/b\\/,DEFAULT": (
        r"a$1/b" + "\\",
        r"a$1/b" + "\\",
        "cn=x",
        r"a$1/b" + "\\",
        r"a$1/b" + "\\",
    ),
    "RULE:^CN=(?<n>[^,]+).*$/${n}/,DEFAULT": ("Duke", "duke", "cn=x", "a\\", "Ab"),
    r"RULE:^CN=((\\, *|\w)+)(,.*|$)/$1/,DEFAULT": ("Duke", "duke", "cn=x", r"a\,b", "Ab"),
    "RULE:^CN=(.*)$//": ("", "", None, "", ""),
    "RULE:^CN=(.*?),.*$/$01/,DEFAULT": ("Duke", "duke", "cn=x", "a\\", "CN=Ab"),
    "RULE:^CN=(.*?),.*$/$10$20/,DEFAULT": ("Duke0$20", "duke0$20", "cn=x", "a\\0$20", "CN=Ab"),
    "RULE:(CN)=(.*?),.*$/$2$1/ , RULE:(?i)^CN=(.*)$/$1/U": ("DukeCN", "dukeCN", "X", "a\\CN", "AB"),
}


@pytest.mark.parametrize("rules", OF_KAFKA)
def test_rules_make_the_users_that_kafka_makes(rules):
    mapping = PrincipalMapping(rules)
    assert tuple(map(mapping.user, NAMES)) == OF_KAFKA[rules]


@pytest.mark.parametrize(
    "rules",
    [
        "default",
        "DEFAUL",
        "DEFAULT/L",
        "DEFAULT DEFAULT",
        "RULE:CN=(.*?),OU=ServiceUsers.*/$1",
        "rule:^CN=(.*?),OU=ServiceUsers.*$/$1/L/U",
        "RULE:^CN=(.*?),OU=ServiceUsers.*$/L",
        f"{SERVICE}LU",
        f"{SERVICE}L/U",
        f"{SERVICE}X",
        f"{SERVICE} L,DEFAULT",
        "RULE://x/",
        "RULE:(/x/",
        # Kafka takes these, and fails when such a client comes.
        "RULE:CN=Ab/$1/",
        "RULE:CN=(.*)/x$/",
        "RULE:CN=(.*)/$a/",
        # RE2 does not know these, or reads them otherwise.
        "RULE:CN=(?=a).*/x/",
        r"RULE:(a)\1/x/",
        "RULE:[a-z&&[^b]]/x/",
    ],
)
def test_rules_that_could_not_hold_are_refused_when_the_configuration_is_read(rules):
    with pytest.raises(InvalidError, match="cannot be read: "):
        broker_config.validate({"ssl.principal.mapping.rules": rules}, at_start=True)


def test_a_pattern_cannot_hold_up_a_gateway():
    """Java's and Python's own would try for ages."""
    assert PrincipalMapping("RULE:CN=(a*)*(a*)*(a*)*b/x/").user("CN=" + "a" * 10_000) is None
