"""Users' credentials as AlterUserScramCredentials and DescribeUserScramCredentials take and show them."""

import pytest
from kio.schema.errors import ErrorCode

from raylog.model.security import scram_credential
from raylog.protocol.messages import request_types

GOOD = {"name": "alice", "mechanism": 1, "iterations": 4096, "salt": bytes(12), "salted_password": bytes(32)}


async def alter(desk, *upsertions, deletions=()):
    types = request_types(51, 0)
    answer = await desk.ask(
        51,
        0,
        upsertions=tuple(types.ScramCredentialUpsertion(**each) for each in upsertions),
        deletions=tuple(types.ScramCredentialDeletion(name=name, mechanism=number) for name, number in deletions),
    )
    return {result.user: result.error_code for result in answer.results}


async def describe(desk, *names):
    users = tuple(request_types(50, 0).UserName(name=name) for name in names) or None
    return {
        result.user: (result.error_code, [(info.mechanism, info.iterations) for info in result.credential_infos])
        for result in (await desk.ask(50, 0, users=users)).results
    }


async def test_users_are_made_shown_and_deleted(desk):
    other = {**GOOD, "mechanism": 2, "salted_password": bytes(64), "iterations": 8192}
    assert await alter(desk, GOOD, other, {**GOOD, "name": "bob"}) == {"alice": ErrorCode.none, "bob": ErrorCode.none}
    assert desk.routes.table.scram_credentials["alice", "SCRAM-SHA-256"] == scram_credential(
        "SCRAM-SHA-256", bytes(32), bytes(12), 4096
    )
    both = (ErrorCode.none, [(1, 4096), (2, 8192)])
    assert await describe(desk) == {"alice": both, "bob": (ErrorCode.none, [(1, 4096)])}
    assert await describe(desk, "alice", "carol", "bob", "bob") == {
        "alice": both,
        "carol": (ErrorCode.resource_not_found, []),
        "bob": (ErrorCode.duplicate_resource, []),
    }
    assert await alter(desk, deletions=[("alice", 1), ("alice", 2)]) == {"alice": ErrorCode.none}
    assert await describe(desk) == {"bob": (ErrorCode.none, [(1, 4096)])}


@pytest.mark.parametrize("salt", [b"", b"salt"])
async def test_a_salt_may_have_any_length(desk, salt):
    assert await alter(desk, {**GOOD, "salt": salt}) == {"alice": ErrorCode.none}


@pytest.mark.parametrize(
    ("change", "error"),
    [
        ({"name": ""}, ErrorCode.unacceptable_credential),
        ({"mechanism": 3}, ErrorCode.unsupported_sasl_mechanism),
        ({"iterations": 4095}, ErrorCode.unacceptable_credential),
        ({"iterations": 16_385}, ErrorCode.unacceptable_credential),
        ({"salted_password": b"short"}, ErrorCode.unacceptable_credential),
    ],
)
async def test_a_user_of_whom_one_credential_is_no_good_keeps_all(desk, change, error):
    bad = {**GOOD, **change}
    good = {**GOOD, "name": bad["name"], "mechanism": 2, "salted_password": bytes(64)}
    assert await alter(desk, good, bad) == {bad["name"]: error}
    assert not desk.routes.table.scram_credentials
