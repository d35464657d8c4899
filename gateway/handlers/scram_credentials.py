"""DescribeUserScramCredentials and AlterUserScramCredentials."""

import hashlib
from collections import Counter
from typing import Final

from kio.schema.errors import ErrorCode

from raylog.gateway.context import RequestContext
from raylog.gateway.handlers.common.topic_creation import wait_for_routes
from raylog.gateway.registry import handles
from raylog.model.admin import AdminResult
from raylog.model.errors import RetryError
from raylog.model.security import (
    SCRAM_DIGESTS,
    SCRAM_MECHANISMS,
    CredentialAlteration,
    ScramCredential,
    scram_credential,
)
from raylog.protocol.kafka.security import (
    AlterUserScramCredentialsRequest,
    AlterUserScramCredentialsResponse,
    AlterUserScramCredentialsResult,
    CredentialInfo,
    DescribeUserScramCredentialsRequest,
    DescribeUserScramCredentialsResponse,
    DescribeUserScramCredentialsResult,
    ScramCredentialDeletion,
    ScramCredentialUpsertion,
)
from raylog.protocol.values import NO_THROTTLE, i8, i32


@handles(DescribeUserScramCredentialsRequest, 0, 0)
def describe_user_scram_credentials(
    context: RequestContext, request: DescribeUserScramCredentialsRequest
) -> DescribeUserScramCredentialsResponse:
    """DescribeUserScramCredentials (key 50), version 0: KIP-554. Lists users and mechanisms, but no password data."""
    credentials = context.table.scram_credentials
    everybody = dict.fromkeys(user for user, _ in credentials)
    asked = Counter([user.name for user in request.users] if request.users else list(everybody))

    def result(user: str) -> DescribeUserScramCredentialsResult:
        error, message = ErrorCode.none, None
        if asked[user] > 1:
            error, message = ErrorCode.duplicate_resource, "The user appears more than once in the request."
        elif user not in everybody:
            error, message = ErrorCode.resource_not_found, f"There is no user '{user}'."
        infos = (
            CredentialInfo(mechanism=i8(number), iterations=i32(credentials[user, name].iterations))
            for number, name in SCRAM_MECHANISMS.items()
            if (user, name) in credentials and not error
        )
        return DescribeUserScramCredentialsResult(
            user=user, error_code=error, error_message=message, credential_infos=tuple(infos)
        )

    return DescribeUserScramCredentialsResponse(
        throttle_time=NO_THROTTLE,
        error_code=ErrorCode.none,
        error_message=None,
        results=tuple(result(user) for user in asked),
    )


_Part = ScramCredentialDeletion | ScramCredentialUpsertion

_ITERATIONS: Final = range(4096, 16_384 + 1)
"""The allowed iteration counts, as in Kafka. Fewer would make passwords easy to brute-force, and more would let any
client tie up a gateway's CPU."""


@handles(AlterUserScramCredentialsRequest, 0, 0)
async def alter_user_scram_credentials(
    context: RequestContext, request: AlterUserScramCredentialsRequest
) -> AlterUserScramCredentialsResponse:
    """AlterUserScramCredentials (key 51), version 0: KIP-554. If one of a user's changes is invalid, none of them is
    made."""
    parts: list[_Part] = [*request.deletions, *request.upsertions]
    faults: dict[str, tuple[ErrorCode, str | None] | None] = {}
    for part in parts:
        faults[part.name] = faults.get(part.name) or _fault(part)
    alterations = [
        CredentialAlteration(user=part.name, mechanism=SCRAM_MECHANISMS[part.mechanism], credential=_credential(part))
        for part in parts
        if faults[part.name] is None
    ]
    try:
        responses = await context.services.controller.alter_credentials(alterations)
    except RetryError as error:
        responses = [AdminResult(error_code=ErrorCode.request_timed_out, error_message=str(error))] * len(alterations)
    done = []
    for alteration, response in zip(alterations, responses, strict=True):
        if response.error_code:
            faults[alteration.user] = ErrorCode(response.error_code), response.error_message
        else:
            done.append(alteration)
    await wait_for_routes(
        context,
        lambda table: all(table.scram_credentials.get((one.user, one.mechanism)) == one.credential for one in done),
    )
    results = []
    for user, fault in faults.items():
        code, message = fault or (ErrorCode.none, None)
        results.append(AlterUserScramCredentialsResult(user=user, error_code=code, error_message=message))
    return AlterUserScramCredentialsResponse(throttle_time=NO_THROTTLE, results=tuple(results))


def _fault(part: _Part) -> tuple[ErrorCode, str] | None:
    """Return the error code and message for an invalid deletion or upsertion, or None if it is valid."""
    if part.mechanism not in SCRAM_MECHANISMS:
        known = ", ".join(SCRAM_MECHANISMS.values())
        return ErrorCode.unsupported_sasl_mechanism, f"The SCRAM mechanism must be one of: {known}."
    code = ErrorCode.unacceptable_credential
    if not part.name:
        return code, "The user name must not be empty."
    if isinstance(part, ScramCredentialDeletion):
        return None
    if part.iterations not in _ITERATIONS:
        return code, f"The iteration count must be from {_ITERATIONS[0]} to {_ITERATIONS[-1]}, not {part.iterations}."
    digest_bytes = hashlib.new(SCRAM_DIGESTS[SCRAM_MECHANISMS[part.mechanism]]).digest_size
    if len(part.salted_password) != digest_bytes:  # Kafka stores such a credential, but no password can match it
        return code, f"The salted password must have {digest_bytes} bytes, not {len(part.salted_password)}."
    return None


def _credential(part: _Part) -> ScramCredential | None:
    """Return the SCRAM credential that one AlterUserScramCredentials change sets, or None if the change is a
    deletion."""
    if isinstance(part, ScramCredentialDeletion):
        return None
    mechanism = SCRAM_MECHANISMS[part.mechanism]
    return scram_credential(mechanism, bytes(part.salted_password), bytes(part.salt), int(part.iterations))
