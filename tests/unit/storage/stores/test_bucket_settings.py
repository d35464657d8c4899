"""Which of a bucket's lifecycle rules apply to Raylog's objects."""

import json
from pathlib import Path
from typing import Any

import pytest
from aiohttp import web

from raylog.storage.stores.bucket_settings import BucketSettings, LifecycleRule, old_version_days, rules_for
from raylog.storage.stores.clouds.google_settings import settings_of
from raylog.storage.stores.store_url import bucket_settings
from tests.harness.small_clouds import SmallCloud, small_cloud
from tests.harness.stub_s3 import answer, stub_s3

EXPIRES = {"ID": "r", "Status": "Enabled", "Expiration": {"Days": 30}}


@pytest.mark.parametrize(
    ("rule", "applies"),
    [
        ({**EXPIRES, "Filter": {}}, True),
        ({**EXPIRES, "Prefix": ""}, True),
        ({**EXPIRES, "Filter": {"Prefix": "raylog/segments/"}}, True),
        ({**EXPIRES, "Filter": {"And": {"Prefix": "ray", "ObjectSizeGreaterThan": 5}}}, True),
        ({**EXPIRES, "Filter": {"Prefix": "logs/"}}, False),
        ({**EXPIRES, "Filter": {"Tag": {"Key": "temporary", "Value": "yes"}}}, False),
        ({**EXPIRES, "Filter": {"And": {"Prefix": "", "Tags": [{"Key": "k", "Value": "v"}]}}}, False),
        ({**EXPIRES, "Filter": {}, "Status": "Disabled"}, False),
    ],
)
def test_a_rule_applies_by_prefix(rule: dict[str, Any], applies: bool) -> None:
    assert [found.expires for found in rules_for([rule], "raylog/")] == [True] * applies


def test_the_bundled_rules_delete_nothing_that_raylog_needs() -> None:
    shipped = json.loads((Path(__file__).parents[4] / "deploy/aws/lifecycle.json").read_text())["Rules"]
    found = rules_for(shipped, "raylog/")
    assert not any(rule.expires or rule.archives for rule in found)
    assert any(rule.ends_uploads for rule in found)
    assert any(rule.ends_old_versions for rule in found)
    assert old_version_days(shipped, "raylog/") == 1


def test_the_shortest_rule_for_all_objects_determines_version_retention() -> None:
    def rule(prefix: str, days: int, **more: int) -> dict[str, Any]:
        expiration = {"NoncurrentDays": days, **more}
        return {"Status": "Enabled", "Filter": {"Prefix": prefix}, "NoncurrentVersionExpiration": expiration}

    partial = [rule("raylog/metadata/", 1), rule("other/", 2), rule("", 3, NewerNoncurrentVersions=1)]
    assert old_version_days(partial, "raylog/") is None
    assert old_version_days([*partial, rule("", 30), rule("raylog/", 14)], "raylog/") == 14


DELETE = {"type": "Delete"}


@pytest.mark.parametrize(
    ("rule", "found"),
    [
        ({"action": DELETE, "condition": {"age": 30}}, [LifecycleRule(expires=True, ends_old_versions=True)]),
        (
            {"action": DELETE, "condition": {"age": 30, "isLive": True, "matchesPrefix": ["a/", "ray"]}},
            [LifecycleRule(expires=True)],
        ),
        ({"action": DELETE, "condition": {"age": 30, "isLive": False}}, [LifecycleRule(ends_old_versions=True)]),
        ({"action": DELETE, "condition": {"numNewerVersions": 2}}, [LifecycleRule()]),
        ({"action": DELETE, "condition": {"age": 30, "matchesPrefix": ["logs/"]}}, []),
        ({"action": DELETE, "condition": {"age": 30, "matchesStorageClass": ["ARCHIVE"]}}, []),
        ({"action": DELETE, "condition": {"daysSinceCustomTime": 1}}, []),
        ({"action": {"type": "SetStorageClass", "storageClass": "ARCHIVE"}, "condition": {"age": 1}}, []),
        ({"action": {"type": "AbortIncompleteMultipartUpload"}, "condition": {"age": 1}}, []),
    ],
)
def test_a_google_rule_applies_by_prefix_to_noncurrent_or_current_objects(
    rule: dict[str, Any], found: list[LifecycleRule]
) -> None:
    assert list(settings_of({"lifecycle": {"rule": [rule]}}, "raylog/").rules or ()) == found


def test_the_bundled_google_rules_delete_nothing_that_raylog_needs() -> None:
    shipped = json.loads((Path(__file__).parents[4] / "deploy/gcp/lifecycle.json").read_text())
    settings = settings_of({"lifecycle": shipped}, "raylog/")
    assert (settings.rules, settings.old_version_days) == ((LifecycleRule(ends_old_versions=True),), 1)


async def test_bucket_settings_are_fetched_from_google() -> None:
    async def tell(_: SmallCloud, request: web.Request) -> web.Response:
        assert request.path == "/storage/v1/b/bucket"
        return web.json_response({"versioning": {"enabled": True}, "retentionPolicy": {"retentionPeriod": "60"}})

    async with small_cloud(tell) as cloud:
        url = f"gs://bucket/raylog?endpoint={cloud.endpoint}"
        known = BucketSettings(rules=(), keeps_versions=True, is_locked=True, keeps_uploads=False)
        assert await bucket_settings(url) == known
        cloud.refusals.append((403, "Forbidden"))
        assert await bucket_settings(url) == BucketSettings(keeps_uploads=False)
    assert await bucket_settings(url) == BucketSettings(keeps_uploads=False)


@pytest.mark.long
async def test_a_setting_that_s3_denies_access_to_is_unknown(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "test")
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "test")
    lifecycle = (
        "<LifecycleConfiguration><Rule><ID>cold</ID><Status>Enabled</Status><Filter><Prefix></Prefix></Filter>"
        "<Transition><Days>1</Days><StorageClass>GLACIER</StorageClass></Transition></Rule></LifecycleConfiguration>"
    )

    def s3(request: Any) -> Any:
        if "lifecycle" in request.query:
            return answer(200, text=lifecycle)
        if "versioning" in request.query:
            return answer(403, "AccessDenied")
        return answer(404, "ObjectLockConfigurationNotFoundError")

    async with stub_s3(s3) as (store, _):
        settings = await store.settings()
    assert settings.rules is not None
    assert [(rule.name, rule.archives) for rule in settings.rules] == [("cold", True)]
    assert (settings.keeps_versions, settings.is_locked) == (None, False)
