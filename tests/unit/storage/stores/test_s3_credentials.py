"""A process picks up AWS credentials that are added or replaced after it starts, and reports missing permissions."""

from pathlib import Path
from random import Random

import pytest
from aiohttp import web

from raylog.model.errors import RefusedError
from raylog.model.runtime.clock import SystemClock
from raylog.storage.stores.retrying_store import RetryingStore
from tests.harness.stub_s3 import SESSION, answer, stub_s3

pytestmark = pytest.mark.long


def write_keys(path: Path, key: str) -> None:
    path.write_text(f"[default]\naws_access_key_id = {key}\naws_secret_access_key = s\naws_session_token = t\n")


async def test_keys_that_were_replaced_in_the_profile_are_used_after_a_refusal(
    aws_keys: None, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    profile = tmp_path / "credentials"
    monkeypatch.delenv("AWS_ACCESS_KEY_ID")
    monkeypatch.delenv("AWS_SECRET_ACCESS_KEY")
    monkeypatch.setenv("AWS_SHARED_CREDENTIALS_FILE", str(profile))
    write_keys(profile, "OLD")

    def handle(request: web.Request) -> web.Response:
        is_new = "Credential=NEW/" in request.headers["Authorization"]
        return web.Response(headers={"ETag": '"e"'}) if is_new else answer(400, "ExpiredToken")

    async with stub_s3(handle) as (store, seen):
        with pytest.raises(RefusedError, match="renew them"):
            await store.put("k", [b"x"])
        profile.unlink()  # briefly missing while it is being rewritten
        with pytest.raises(RefusedError):
            await store.put("k", [b"x"])
        write_keys(profile, "NEW")
        with pytest.raises(RefusedError):
            await store.put("k", [b"x"])
        await store.put("k", [b"x"])
        assert len(seen) == 4


@pytest.mark.parametrize("bucket", ["bucket", "wal--use1-az4--x-s3"])
async def test_a_client_that_found_no_credentials_searches_again(
    bucket: str, aws_keys: None, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    profile = tmp_path / "credentials"
    monkeypatch.delenv("AWS_ACCESS_KEY_ID")
    monkeypatch.delenv("AWS_SECRET_ACCESS_KEY")
    monkeypatch.setenv("AWS_SHARED_CREDENTIALS_FILE", str(profile))
    async with stub_s3(lambda _: answer(200, text=SESSION), bucket=bucket) as (store, seen):
        with pytest.raises(RefusedError, match="There are no AWS credentials"):
            await store.put("k", [b"x"])
        write_keys(profile, "LATE")
        await RetryingStore(store, clock=SystemClock(), rng=Random(1), is_proven=True).put("k", [b"x"])
        assert "Credential=LATE/" in seen[0].headers["Authorization"]
        assert seen[-1].method == "PUT"


@pytest.mark.parametrize(("prefix", "objects"), [("restored", "restored/*"), ("", "*")])
async def test_a_denied_request_names_the_prefix(prefix: str, objects: str, aws_keys: None) -> None:
    async with stub_s3(lambda _: answer(403, "AccessDenied"), prefix=prefix) as (store, _):
        with pytest.raises(RefusedError) as raised:
            await store.put("k", [b"x"])
    assert str(raised.value).endswith(f"on bucket/{objects}, and s3:ListBucket for the prefix {objects}.")


@pytest.mark.parametrize(
    ("code", "reason", "advice"),
    [
        ("AccessDenied", "s3:PutObject with an explicit deny in a resource-based policy", "exempt Raylog's requests"),
        ("AccessDenied", "kms:Decrypt with an explicit deny in a service control policy", "exempt Raylog's requests"),
        ("AccessDenied", "because no VPC endpoint policy allows the s3:PutObject action", "in that policy"),
        ("AccessDenied", "because no identity-based policy allows the s3:PutObject action", "credentials need s3:"),
        ("AccessDenied", "because no identity-based policy allows the kms:Decrypt action", "credentials need kms:"),
        ("AllAccessDisabled", "All access to this object has been disabled", "returned AllAccessDisabled"),
    ],
)
async def test_a_denial_has_s3s_reason_and_matching_advice(code: str, reason: str, advice: str, aws_keys: None) -> None:
    body = f"<Error><Code>{code}</Code><Message>{reason}</Message><Token-0>hush</Token-0></Error>"
    async with stub_s3(lambda _: answer(403, text=body)) as (store, _):
        with pytest.raises(RefusedError) as raised:
            await store.put("k", [b"x"])
    said = str(raised.value)
    assert reason in said
    assert advice in said
    assert ("credentials need" in said) == ("credentials need" in advice)
    assert "hush" not in said
