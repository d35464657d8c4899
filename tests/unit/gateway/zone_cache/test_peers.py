"""The gateways of a zone find each other, agree on owners, and leave a failed gateway alone."""

import asyncio
from collections import Counter
from dataclasses import replace
from unittest.mock import Mock

import pytest

from raylog.gateway.zone_cache import peers
from raylog.gateway.zone_cache.frames import Kind
from raylog.gateway.zone_cache.owners import Owners
from raylog.model.errors import RetryError
from raylog.model.routing import GatewayEndpoint
from raylog.protocol.handshake import ClusterSecret
from raylog.storage.keys import segment_key
from tests.unit.gateway.zone_cache.zone import SETTLE_S, in_a_zone

KEYS = [segment_key(number) for number in range(2000)]


def owners(count, port=1):
    chosen = Owners(
        GatewayEndpoint(node_id=f"node-{n // 2}", index=n % 2, zone="east", unix_path="", host="h", port=port)
        for n in range(count)
    )
    return [chosen.of(key).name for key in KEYS]


def test_keys_spread_evenly_and_only_those_of_a_gateway_that_leaves_move():
    before, after = owners(5), owners(4, port=2)
    assert all(320 < count < 480 for count in Counter(before).values())
    assert {old for old, new in zip(before, after, strict=True) if old != new} == {("node-2", 0)}


def test_every_version_chooses_the_same_owners():
    assert [2 * int(node[-1]) + index for node, index in owners(4)[:12]] == [1, 1, 0, 0, 1, 3, 1, 3, 1, 3, 3, 0]


async def ask(member, kind, body=b"", timeout_s=60.0):
    (peer,) = member.peers.live
    return await member.ask(peer, kind, body, timeout_s=timeout_s)


async def long_poll(body):
    await asyncio.sleep(10)
    return [body, b"!"]


@in_a_zone
async def test_each_key_has_one_owner(zone):
    members = await zone.start(3)
    assert {sum(member.peers.owns(key) for member in members) for key in KEYS} == {1}


@in_a_zone
async def test_a_long_poll_outlasts_the_limit_for_silence(zone):
    first, second = await zone.start(2)
    second.peers.serve(Kind.FEED, long_poll)
    assert await ask(first, Kind.FEED, b"hello") == b"hello!"


@in_a_zone
async def test_a_peer_whose_connection_opens_slowly_is_still_pinged(zone, monkeypatch):
    connect = peers.connect

    async def connect_slowly(*arguments, **options):
        await asyncio.sleep(0.6 * zone.limits.peer_silence_s_max)
        await connect(*arguments, **options)

    monkeypatch.setattr(peers, "connect", connect_slowly)
    first, second = await zone.start(2)
    second.peers.serve(Kind.FEED, long_poll)
    assert await ask(first, Kind.FEED, b"hello") == b"hello!"


@in_a_zone
async def test_the_zone_is_ranked_once_however_many_peers_have_joined(zone, monkeypatch):
    monkeypatch.setattr(peers, "Owners", ranked := Mock(wraps=Owners))
    *_, last = await zone.start(6)
    assert {last.peers.owns(key) for key in KEYS} == {True, False}
    assert ranked.call_count == 1


@in_a_zone
async def test_an_unknown_kind_is_refused_and_the_peer_stays_live(zone):
    first, _ = await zone.start(2)
    with pytest.raises(RetryError, match=f"does not serve requests of kind {Kind.FEED.value}"):
        await ask(first, Kind.FEED)
    assert first.live == {"node-1"}


@in_a_zone
async def test_the_size_limits_for_clients_and_leaders_do_not_disconnect_peers(zone):
    zone.limits = replace(zone.limits, request_bytes_max=100, leader_frame_bytes_max=100)
    first, second = await zone.start(2)
    second.peers.serve(Kind.FEED, long_poll)
    assert await ask(first, Kind.FEED, bytes(200)) == bytes(200) + b"!"


@in_a_zone
async def test_a_handler_that_raises_fails_only_its_request(zone):
    async def handler(body):
        return [bytes(int(bytes(body)))]

    first, second = await zone.start(2)
    second.peers.serve(Kind.FEED, handler)
    with pytest.raises(RetryError, match="could not serve"):
        await ask(first, Kind.FEED, b"no number")
    assert await ask(first, Kind.FEED, b"2") == bytes(2)


@in_a_zone
async def test_requests_above_the_limit_are_refused(zone):
    zone.limits = replace(zone.limits, connection_requests_max=2)
    first, second = await zone.start(2)
    second.peers.serve(Kind.FEED, long_poll)
    outcomes = await asyncio.gather(*(ask(first, Kind.FEED) for _ in range(3)), return_exceptions=True)
    assert [type(outcome) for outcome in outcomes] == [bytes, bytes, RetryError]


@in_a_zone
async def test_a_late_response_fails_only_its_request(zone):
    first, second = await zone.start(2)
    second.peers.serve(Kind.FEED, long_poll)
    asked = ask(first, Kind.FEED, b"a", timeout_s=2), ask(first, Kind.FEED, b"b")
    late, patient = await asyncio.gather(*asked, return_exceptions=True)
    assert "did not respond in time" in str(late) and patient == b"b!" and first.live == {"node-1"}


@in_a_zone
async def test_a_hung_peer_is_given_up_before_the_timeout_and_returns_only_when_it_responds(zone):
    first, second = await zone.start(2)
    second.process.pause()
    began_s = zone.clock.monotonic()
    with pytest.raises(RetryError, match="does not respond to pings"):
        await ask(first, Kind.READ)
    assert zone.clock.monotonic() - began_s == pytest.approx(zone.limits.peer_silence_s_max, abs=0.01)
    for _ in range(30):
        await asyncio.sleep(0.5)
        assert not first.live
    second.process.resume()
    await asyncio.sleep(zone.limits.peer_pause_s + SETTLE_S)
    assert first.live == {"node-1"}


@in_a_zone
async def test_a_gateway_with_a_wrong_secret_is_no_peer(zone):
    first, second = await zone.start(2)
    stranger = await zone.join("stranger", ClusterSecret(b"another"))
    for member in (first, second, stranger):
        await member.ping_all()
    assert (first.live, second.live, stranger.live) == ({"node-1"}, {"node-0"}, set())
    assert stranger.metric("raylog_gateway_peer_failures_total") > 0


@in_a_zone
async def test_a_new_controller_drops_no_peer_that_has_not_called_it_yet(zone):
    first, _ = await zone.start(2)
    channels = dict(first.peers.live)
    zone.seat.cut_off("node-1", 20)
    zone.restart_controller()
    await asyncio.sleep(200)
    assert first.peers.live == channels


@pytest.mark.parametrize("restarts_controller", [False, True])
@in_a_zone
async def test_a_gateway_that_is_gone_for_good_is_forgotten(zone, restarts_controller):
    first, second = await zone.start(2)
    await first.ping_all()
    second.process.kill()
    if restarts_controller:
        zone.restart_controller()
    await asyncio.sleep(130)
    failures = first.metric("raylog_gateway_peer_failures_total")
    await asyncio.sleep(60)
    assert first.metric("raylog_gateway_peer_failures_total") == failures > 0
