"""Failures of AWS credential services are not treated as S3 errors, and valid credentials remain in use."""

import asyncio
from collections.abc import AsyncIterator
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from aiohttp import web
from botocore import exceptions as boto

from raylog.model.errors import RaylogError, RefusedError, RetryError
from raylog.storage.stores.s3.s3_credentials import credentials_error
from tests.harness.clocks import ManualClock
from tests.harness.stub_s3 import answer, stub_s3


@dataclass
class TokenService:
    """STS and a container's credentials endpoint, which issue the keys key-1, key-2 and so on."""

    url: str = ""
    error: tuple[int, str, str] | None = None
    issued: int = 0
    responds: asyncio.Event = field(default_factory=asyncio.Event)

    async def handle(self, request: web.Request) -> web.Response:
        await self.responds.wait()
        if self.error:
            status, code, message = self.error
            error = f"<Error><Code>{code}</Code><Message>{message}</Message></Error>"
            return web.Response(status=status, text=f"<ErrorResponse>{error}</ErrorResponse>")
        self.issued += 1
        expiry = (datetime.now(UTC) + timedelta(minutes=9)).isoformat()
        keys = {"AccessKeyId": f"key-{self.issued}", "SecretAccessKey": "s", "Expiration": expiry}
        if request.method == "GET":
            return web.json_response(keys | {"Token": "t"})
        fields = "".join(f"<{name}>{value}</{name}>" for name, value in (keys | {"SessionToken": "t"}).items())
        result = "AssumeRoleWithWebIdentityResult"
        return web.Response(text=f"<Response><{result}><Credentials>{fields}</Credentials></{result}></Response>")


@pytest.fixture
async def sts(aws_keys: None, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> AsyncIterator[TokenService]:
    """A token service, and the environment of a pod on EKS that uses it."""
    service, app = TokenService(), web.Application()
    service.responds.set()
    app.router.add_route("*", "/{path:.*}", service.handle)
    runner = web.AppRunner(app)
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", 0).start()
    service.url = f"http://127.0.0.1:{runner.addresses[0][1]}"
    (tmp_path / "token").write_text("of the pod")
    monkeypatch.delenv("AWS_ACCESS_KEY_ID")
    monkeypatch.delenv("AWS_SECRET_ACCESS_KEY")
    for name in ("AWS_CONFIG_FILE", "AWS_SHARED_CREDENTIALS_FILE"):
        monkeypatch.setenv(name, str(tmp_path / "none"))
    monkeypatch.setenv("AWS_ROLE_ARN", "arn:aws:iam::111122223333:role/raylog")
    monkeypatch.setenv("AWS_WEB_IDENTITY_TOKEN_FILE", str(tmp_path / "token"))
    monkeypatch.setenv("AWS_ENDPOINT_URL_STS", service.url)
    monkeypatch.setenv("AWS_MAX_ATTEMPTS", "1")
    yield service
    service.responds.set()
    await runner.cleanup()


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> ManualClock:
    """The clock that schedules renewals. It starts at the real time, by which botocore checks expiry."""
    clock = ManualClock()
    clock.now_s += datetime.now(UTC).timestamp() - clock.wall_ms() / 1000
    monkeypatch.setattr("raylog.storage.stores.renewal.SystemClock", lambda: clock)
    return clock


def key_of(request: web.Request) -> str:
    return request.headers["Authorization"].partition("Credential=")[2].partition("/")[0]


@pytest.mark.long
@pytest.mark.parametrize(
    ("status", "code", "message", "error"),
    [
        (403, "AccessDenied", "Not authorized to perform sts:AssumeRoleWithWebIdentity", RefusedError),
        (400, "InvalidIdentityToken", "No OpenIDConnect provider found in your account", RefusedError),
        (400, "InvalidIdentityToken", "Couldn't retrieve verification key from your identity provider", RetryError),
        (400, "IDPCommunicationError", "The identity provider could not be reached", RetryError),
        (400, "Throttling", "Rate exceeded", RetryError),
        (503, "ServiceUnavailable", "Service Unavailable", RetryError),
        (404, "NotFound", "A wrong endpoint, not a missing object", RefusedError),
        (412, "PreconditionFailed", "A proxy, not an existing object", RefusedError),
    ],
)
async def test_an_sts_error_is_reported_as_such_and_the_next_request_retries(
    sts: TokenService, status: int, code: str, message: str, error: type[RaylogError]
) -> None:
    sts.error = status, code, message
    async with stub_s3(lambda _: web.Response()) as (store, seen):
        with pytest.raises(error, match=f"AssumeRoleWithWebIdentity returned {code} .{message}") as raised:
            await store.put_if_absent("k", [b"x"])
        assert "s3:PutObject" not in str(raised.value)
        sts.error = None
        await store.put_if_absent("k", [b"x"])
    assert [key_of(request) for request in seen] == ["key-1"]


async def test_a_session_token_that_sts_quotes_is_not_repeated(
    sts: TokenService, caplog: pytest.LogCaptureFixture
) -> None:
    sts.error = 403, "SignatureDoesNotMatch", "Wrong.\n\nThe Canonical String should have been 'token:hush'"
    async with stub_s3(lambda _: web.Response()) as (store, _):
        with pytest.raises(RefusedError, match="SignatureDoesNotMatch") as raised:
            await store.head("k")
    assert "hush" not in f"{raised.value}{raised.value.__cause__}{caplog.text}"


@pytest.mark.long
async def test_valid_credentials_outlast_an_outage_of_sts(sts: TokenService, clock: ManualClock) -> None:
    async with stub_s3(lambda request: answer(403, "AccessDenied") if "denied" in request.path else web.Response()) as (
        store,
        seen,
    ):
        await store.put("k", [b"x"])
        sts.responds.clear()
        clock.now_s += 60
        await store.put("k", [b"x"])
        await store.get("k")
        with pytest.raises(RefusedError, match="is denied"):
            await store.get("denied")
        await store.put("k", [b"x"])
        assert {key_of(request) for request in seen} == {"key-1"}

        sts.error = 503, "ServiceUnavailable", "Service Unavailable"
        sts.responds.set()
        clock.now_s += 480
        with pytest.raises(RetryError, match="AssumeRoleWithWebIdentity returned ServiceUnavailable"):
            await store.put("k", [b"x"])
        sts.error = None
        await store.put("k", [b"x"])
        assert key_of(seen[-1]) == "key-2"


@pytest.mark.long
async def test_a_container_endpoint_that_is_down_does_not_prevent_opening_the_store(
    sts: TokenService, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("AWS_WEB_IDENTITY_TOKEN_FILE")
    monkeypatch.setenv("AWS_CONTAINER_CREDENTIALS_FULL_URI", sts.url)
    monkeypatch.setattr("botocore.utils.ContainerMetadataFetcher.RETRY_ATTEMPTS", 1)
    sts.error = 500, "InternalError", "starting"
    async with stub_s3(lambda _: web.Response()) as (store, seen):
        with pytest.raises(RetryError, match="container-role"):
            await store.put("k", [b"x"])
        sts.error = 403, "AccessDenied", "no association"
        with pytest.raises(RefusedError, match="role of the pod"):
            await store.put("k", [b"x"])
        assert (await store.settings()).rules is None
        sts.error = None
        await store.put("k", [b"x"])
    assert len(seen) == 1


@pytest.mark.parametrize(
    ("error", "own", "advice"),
    [
        (boto.NoCredentialsError(), RefusedError, "set AWS_ACCESS_KEY_ID"),
        (boto.UnauthorizedSSOTokenError(), RefusedError, "aws sso login"),
        (boto.ClientError({"Error": {"Code": "ForbiddenException"}}, "GetRoleCredentials"), RefusedError, "sso login"),
        (boto.ClientError({"ResponseMetadata": {"HTTPStatusCode": 429}}, "GetRoleCredentials"), RetryError, "429"),
        (boto.CredentialRetrievalError(provider="iam-role", error_msg="no response"), RetryError, "iam-role"),
        (boto.CredentialRetrievalError(provider="custom-process", error_msg="no"), RefusedError, "AWS profile"),
        (boto.ConnectTimeoutError(endpoint_url="https://sts.invalid"), RetryError, "sts.invalid"),
        (FileNotFoundError(2, "No such file", "token"), RefusedError, "'token'"),
    ],
)
def test_errors_from_other_credential_sources_are_classified(
    error: Exception, own: type[RaylogError], advice: str
) -> None:
    made = credentials_error(error, "s3://bucket")
    assert type(made) is own
    assert advice in str(made)
