"""SaslHandshake and SaslAuthenticate: a connection's login."""

from typing import Final

from kio.schema.errors import ErrorCode

from raylog.gateway.context import RequestContext
from raylog.gateway.registry import CloseConnection, handles
from raylog.model.errors import InvalidError, RetryError
from raylog.protocol.kafka.connections import (
    SaslAuthenticateRequest,
    SaslAuthenticateResponse,
    SaslHandshakeRequest,
    SaslHandshakeResponse,
)
from raylog.protocol.refusals import answer_with
from raylog.protocol.values import ms64


@handles(SaslHandshakeRequest, 0, 1)
def sasl_handshake(context: RequestContext, request: SaslHandshakeRequest) -> SaslHandshakeResponse:
    """SaslHandshake (key 17), versions 0-1: KIP-43. The client names the mechanism by which it logs in.

    After version 1 the client sends its tokens in SaslAuthenticate requests (KIP-152). After version 0 it sends them raw
    (``gateway.authentication.mechanisms``). A client that has logged in may do so again before its session ends (KIP-368).
    """
    login = context.client.login or context.client.renew_login()
    error = ErrorCode.none
    if login is None:
        error = ErrorCode.illegal_sasl_state
    elif not login.begin(request.mechanism, has_raw_tokens=context.head.api_version == 0):
        error = ErrorCode.unsupported_sasl_mechanism
        context.client.login_failed(f"The mechanism '{request.mechanism}' is not served here.")
    return SaslHandshakeResponse(error_code=error, mechanisms=() if login is None else login.mechanisms)


_FAILED_S: Final = 0.1
"""A failed login is answered no sooner, to slow down guessing, as in Kafka (connection.failed.authentication.delay.ms)."""


@handles(SaslAuthenticateRequest, 0, 2)
async def sasl_authenticate(context: RequestContext, request: SaslAuthenticateRequest) -> SaslAuthenticateResponse:
    """SaslAuthenticate (key 36), versions 0-2: KIP-152. The answer that ends a login says how long it lasts (KIP-368)."""
    login = context.client.login
    if login is None:
        message = "The client has logged in already, or need not log in."
        return answer_with(SaslAuthenticateResponse, ErrorCode.illegal_sasl_state, message)
    try:
        token = await login.answer(bytes(request.auth_bytes))
    except InvalidError as error:
        await context.services.clock.sleep(_FAILED_S)
        context.client.login_failed(str(error))
        return answer_with(SaslAuthenticateResponse, ErrorCode.sasl_authentication_failed, str(error))
    except RetryError as error:
        # Clients do not try again after an error, but they do when the connection closes.
        raise CloseConnection(str(error)) from error
    if login.session is None:
        return answer_with(SaslAuthenticateResponse, ErrorCode.none, auth_bytes=token)
    context.client.logged_in(login.session)
    lifetime = ms64(login.session.lifetime_ms)
    return answer_with(SaslAuthenticateResponse, ErrorCode.none, auth_bytes=token, session_lifetime=lifetime)
