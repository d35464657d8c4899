"""SaslHandshake and SaslAuthenticate, which authenticate a connection."""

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
from raylog.protocol.refusals import response_with
from raylog.protocol.values import ms64


@handles(SaslHandshakeRequest, 0, 1)
def sasl_handshake(context: RequestContext, request: SaslHandshakeRequest) -> SaslHandshakeResponse:
    """SaslHandshake (key 17), versions 0-1: KIP-43. The client selects its SASL mechanism.

    After a version 1 handshake, the client sends its tokens in SaslAuthenticate requests (KIP-152). After version 0, it
    sends raw tokens (``gateway.authentication.mechanisms``). A client may re-authenticate before its session expires
    (KIP-368).
    """
    login = context.client.login or context.client.reauthenticate()
    error = ErrorCode.none
    if login is None:
        error = ErrorCode.illegal_sasl_state
    elif not login.begin(request.mechanism, has_raw_tokens=context.head.api_version == 0):
        error = ErrorCode.unsupported_sasl_mechanism
        context.client.authentication_failed(
            f"The SASL mechanism '{request.mechanism}' is not enabled for this connection."
            if request.mechanism
            else "The client named no SASL mechanism."
        )
    return SaslHandshakeResponse(error_code=error, mechanisms=() if login is None else login.mechanisms)


_FAILED_S: Final = 0.1
"""The delay before reporting failed authentication, which slows down password guessing (Kafka's
connection.failed.authentication.delay.ms)."""


@handles(SaslAuthenticateRequest, 0, 2)
async def sasl_authenticate(context: RequestContext, request: SaslAuthenticateRequest) -> SaslAuthenticateResponse:
    """SaslAuthenticate (key 36), versions 0-2: KIP-152. The final response has the session lifetime (KIP-368)."""
    login = context.client.login
    if login is None:
        message = "The client is already authenticated, or SASL is not enabled."
        return response_with(SaslAuthenticateResponse, ErrorCode.illegal_sasl_state, message)
    try:
        token = await login.evaluate_token(bytes(request.auth_bytes))
    except InvalidError as error:
        await context.services.clock.sleep(_FAILED_S)
        context.client.authentication_failed(str(error))
        return response_with(SaslAuthenticateResponse, ErrorCode.sasl_authentication_failed, str(error))
    except RetryError as error:
        # Clients treat an authentication error as fatal, but retry after a disconnect.
        raise CloseConnection(str(error)) from error
    if login.session is None:
        return response_with(SaslAuthenticateResponse, ErrorCode.none, auth_bytes=token)
    context.client.authentication_succeeded(login.session)
    lifetime = ms64(login.session.lifetime_ms)
    return response_with(SaslAuthenticateResponse, ErrorCode.none, auth_bytes=token, session_lifetime=lifetime)
