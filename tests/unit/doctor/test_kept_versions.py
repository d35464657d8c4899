"""The doctor reports every lifecycle configuration under which a versioned bucket keeps erased records for ever."""

import pytest

from raylog.doctor.checks.bucket import leftovers_that_cost, versioning
from raylog.doctor.facts import BucketFacts
from raylog.storage.stores.bucket_settings import BucketSettings, old_version_days, rules_for
from raylog.storage.stores.clouds.google_settings import settings_of
from tests.harness.stub_s3 import answer, stub_s3

FOR_EVER, TWO_DAYS = "every object that was ever deleted", "for 2 days"
EXPIRATION = "NoncurrentVersionExpiration"


def finding(scheme, settings):
    facts = BucketFacts(url=f"{scheme}://bucket/raylog", settings=settings)
    (only,) = *leftovers_that_cost(facts), *versioning(facts)
    return only.what


@pytest.mark.parametrize(
    ("change", "expected"),
    [
        ({}, TWO_DAYS),
        ({"Filter": {"And": {"Prefix": "ray", "ObjectSizeGreaterThan": 0, "Tags": []}}}, TWO_DAYS),
        ({EXPIRATION: {"NoncurrentDays": 2, "NewerNoncurrentVersions": 0}}, TWO_DAYS),
        ({EXPIRATION: {"NoncurrentDays": 2, "NewerNoncurrentVersions": 1}}, FOR_EVER),
        ({"Status": "Disabled"}, FOR_EVER),
        ({"Prefix": "raylog/segments/"}, FOR_EVER),
        ({"Filter": {"Prefix": "raylog/tables/"}}, FOR_EVER),
        ({"Filter": {"Tag": {"Key": "k", "Value": "v"}}}, FOR_EVER),
        ({"Filter": {"ObjectSizeLessThan": 1024}}, FOR_EVER),
        ({"Filter": {"And": {"Prefix": "raylog/", "ObjectSizeGreaterThan": 1024}}}, FOR_EVER),
    ],
)
def test_s3_rules(change, expected):
    rules = [{"Status": "Enabled", EXPIRATION: {"NoncurrentDays": 2}, **change}]
    found, days = rules_for(rules, "raylog/"), old_version_days(rules, "raylog/")
    settings = BucketSettings(rules=found, old_version_days=days, keeps_versions=True, keeps_uploads=False)
    assert expected in finding("s3", settings)


@pytest.mark.parametrize(
    ("change", "expected"),
    [
        ({"isLive": False, "matchesPrefix": ["other/", "ray"]}, TWO_DAYS),
        ({"matchesStorageClass": ["STANDARD", "COLDLINE"]}, TWO_DAYS),
        ({"age": 365}, "for 365 days"),
        ({"numNewerVersions": 1}, FOR_EVER),
        ({"isLive": True}, FOR_EVER),
        ({"matchesPrefix": ["raylog/tables/"]}, FOR_EVER),
        ({"matchesSuffix": [".parquet"]}, FOR_EVER),
        ({"matchesStorageClass": ["STANDARD"]}, FOR_EVER),
        ({"createdBefore": "2026-01-01"}, FOR_EVER),
        ({"noncurrentTimeBefore": "2026-01-01"}, FOR_EVER),
        ({"anUnknownCondition": 1024}, FOR_EVER),
    ],
)
def test_google_rules(change, expected):
    rules = [
        {"action": {"type": "Delete"}, "condition": {"daysSinceNoncurrentTime": 2, **change}},
        {"action": {"type": "SetStorageClass", "storageClass": "COLDLINE"}, "condition": {"age": 30}},
    ]
    bucket = {"lifecycle": {"rule": rules}, "versioning": {"enabled": True}}
    assert expected in finding("gs", settings_of(bucket, "raylog/"))


def test_unreadable_rules_promise_no_expiry():
    assert "for ever unless" in finding("az", BucketSettings(keeps_versions=True))


def test_a_rule_for_part_of_the_prefix_leaves_incomplete_uploads():
    rule = {"Status": "Enabled", "Filter": {"Prefix": "raylog/tables/"}, "AbortIncompleteMultipartUpload": {}}
    assert "multipart uploads" in finding("s3", BucketSettings(rules=rules_for([rule], "raylog/")))


@pytest.mark.long
async def test_suspended_versioning_still_needs_a_rule(monkeypatch):
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "test")
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "test")

    def s3(request):
        if "versioning" in request.query:
            return answer(200, text="<VersioningConfiguration><Status>Suspended</Status></VersioningConfiguration>")
        return (
            answer(404, "NoSuchLifecycleConfiguration") if "lifecycle" in request.query else answer(403, "AccessDenied")
        )

    async with stub_s3(s3) as (store, _):
        assert "before versioning was suspended" in finding("s3", await store.settings())
