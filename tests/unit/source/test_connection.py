"""A connection to a broker of the source that answers by what the test says."""

import asyncio
from contextlib import asynccontextmanager
from datetime import timedelta
from unittest.mock import AsyncMock

import pytest
from kio.schema.errors import ErrorCode

from raylog.model.config import HostPort
from raylog.protocol.kafka.groups import ListGroupsRequest
from raylog.protocol.messages import response_types
from raylog.protocol.wire import decode_request, encode_response
from raylog.source.connection import SourceConnection
from raylog.source.settings import Access

API_VERSIONS, LIST_GROUPS, SASL_HANDSHAKE, SASL_AUTHENTICATE = 18, 16, 17, 36


@asynccontextmanager
async def connected(answers, mechanism=""):
    """Connect to a broker that sends these responses, each to a request of its own API, and then stays silent."""
    ended = asyncio.Event()

    async def serve(reader, writer):
        try:
            await answer_all(reader, writer)
        finally:
            writer.close()
            ended.set()

    async def answer_all(reader, writer):
        while size := await reader.read(4):
            head, _ = decode_request(await reader.readexactly(int.from_bytes(size)))
            if head.api_key == API_VERSIONS:
                types = response_types(API_VERSIONS, 0)
                served = [
                    types.ApiVersion(api_key=key, min_version=1, max_version=1)
                    for key in (LIST_GROUPS, SASL_AUTHENTICATE)
                ]
                answer = types.ApiVersionsResponse(error_code=ErrorCode.none, api_keys=tuple(served))
            elif answers:
                answer = answers.pop(0)
                assert answer.__api_key__ == head.api_key
            else:
                continue
            writer.writelines(encode_response(head.correlation_id, answer))

    async with await asyncio.start_server(serve, "127.0.0.1", 0) as server:
        host, port = server.sockets[0].getsockname()
        access = Access.of({"security.protocol": "sasl_plaintext", "sasl.mechanism": mechanism} if mechanism else {})
        connection = await SourceConnection.open(
            HostPort(host=host, port=port), access, AsyncMock(return_value=access), max_frame_bytes=1000
        )
        try:
            yield connection
        finally:
            connection.abort()
            await ended.wait()


def no_groups(**values):
    return response_types(LIST_GROUPS, 1).ListGroupsResponse(error_code=ErrorCode.none, groups=(), **values)


def ask(connection):
    return connection.ask(ListGroupsRequest(), lowest=1, highest=1)


async def test_a_broker_that_pauses_for_a_quota_is_not_taken_for_one_that_is_away():
    async with connected([no_groups(throttle_time=timedelta(hours=1))]) as connection:
        now_s = asyncio.get_running_loop().time()
        assert connection.overdue_in_s(now_s, 5.0) < 10
        await connection.wait_for_response(ask(connection), 60.0)
        assert connection.overdue_in_s(now_s, 5.0) > 3000


async def test_a_broker_that_does_not_answer_is_away():
    async with connected([]) as connection:
        with pytest.raises(TimeoutError):
            await connection.wait_for_response(ask(connection), 0.01)


async def test_an_idle_connection_renews_its_expired_session_before_the_next_request(monkeypatch):
    login = [
        response_types(SASL_HANDSHAKE, 1).SaslHandshakeResponse(error_code=ErrorCode.none, mechanisms=("PLAIN",)),
        response_types(SASL_AUTHENTICATE, 1).SaslAuthenticateResponse(
            error_code=ErrorCode.none, error_message=None, auth_bytes=b"", session_lifetime=timedelta(hours=1)
        ),
    ]
    async with connected([*login, *login, no_groups(throttle_time=timedelta(0))], "PLAIN") as connection:
        loop = asyncio.get_running_loop()
        later_s = loop.time() + 7200
        with monkeypatch.context() as patch:
            patch.setattr(loop, "time", lambda: later_s)
            response = ask(connection)
        assert (await response).error_code is ErrorCode.none
