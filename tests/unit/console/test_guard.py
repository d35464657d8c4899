"""Who may ask the console, and by which name."""

import pytest

from raylog.client.cluster import Cluster
from raylog.console.access import IDLE_S_MAX, Access, ResultCache, Sessions
from raylog.console.server import is_allowed_host
from raylog.model.text.hosts import is_loopback
from tests.harness.clocks import ManualClock


@pytest.mark.parametrize(
    ("host", "is_served"),
    [
        ("127.0.0.1:8080", True),
        ("localhost:8080", True),
        ("[::1]:8080", True),
        ("10.1.2.3", True),
        ("broker-1:8080", True),
        ("evil.example:8080", False),
        ("127.0.0.1.evil.example", False),
        ("localhost.evil.example", False),
        ("", False),
        ("[", False),
    ],
)
def test_a_name_of_somebody_else_is_not_served(host: str, is_served: bool) -> None:
    assert is_allowed_host(host, {"broker-1"}) is is_served


def test_what_only_this_machine_reaches() -> None:
    assert [is_loopback(host) for host in ("127.0.0.1", "::1", "localhost")] == [True] * 3
    assert [is_loopback(host) for host in ("0.0.0.0", "::", "10.0.0.1", "example.com")] == [False] * 4


def access() -> Access:
    return Access(Cluster(bootstrap="127.0.0.1:1", timeout_s=1), ManualClock(), "ada")


def test_a_token_belongs_to_one_browser() -> None:
    sessions = Sessions(ManualClock(), None)
    one, other = sessions.new_cookie(), sessions.new_cookie()
    assert sessions.is_token(one, sessions.token_of(one))
    assert not sessions.is_token(other, sessions.token_of(one))
    assert not sessions.is_token("", sessions.token_of(""))
    assert not Sessions(ManualClock(), None).is_token(one, sessions.token_of(one))


def test_a_login_ends_when_nobody_uses_it() -> None:
    clock = ManualClock()
    sessions = Sessions(clock, None)
    cookie = sessions.add(access())
    clock.now_s += IDLE_S_MAX - 1
    assert sessions.access_of(cookie) is not None
    clock.now_s += IDLE_S_MAX - 1
    assert sessions.access_of(cookie) is not None
    clock.now_s += IDLE_S_MAX + 1
    assert sessions.access_of(cookie) is None


def test_the_login_idle_for_longest_ends_first() -> None:
    clock = ManualClock()
    sessions = Sessions(clock, None)
    cookies = []
    for _ in range(201):
        clock.now_s += 1
        cookies.append(sessions.add(access()))
    assert [cookie for cookie in cookies if sessions.access_of(cookie) is None] == cookies[:1]


def test_an_answer_is_shared_until_it_is_old() -> None:
    clock = ManualClock()
    cache = ResultCache(clock)
    made: list[int | None] = []

    def make(before: int | None) -> int:
        made.append(before)
        return len(made)

    assert [cache.get("one", 5, make), cache.get("one", 5, make)] == [1, 1]
    clock.now_s += 6
    assert cache.get("one", 5, make) == 2
    cache.invalidate("one")
    assert cache.get("one", 5, make) == 3
    assert made == [None, 1, None]
