"""A catalog with the rules of Amazon S3 Tables, and the names that other catalogs keep."""

import re

import pytest

pytest.importorskip("pyiceberg")

from pyiceberg.exceptions import BadRequestError

from raylog.model.settings.topic_config import effective
from raylog.tables.topic_tables import TopicTables
from tests.harness.tables import OWNER, offsets_in, open_tables, records

pytestmark = pytest.mark.long

BUCKETS = [
    {"warehouse": "arn:aws:s3tables:eu-west-1:111122223333:bucket/lake"},
    {"warehouse": "111122223333:s3tablescatalog/lake"},
    {"glue.id": "111122223333:s3tablescatalog/lake"},
]


def write(catalog):
    settings = effective({"raylog.table.schema": "json", "raylog.table.mode": "upsert"})
    TopicTables(catalog, ("shop",), "Server1.HR.ORDERS", OWNER, settings).add(records([{}, b"bad"]), {0: 2})
    return sorted(name for _, name in catalog.list_tables("shop"))


@pytest.mark.parametrize("bucket", BUCKETS)
def test_new_tables_follow_the_rules(catalog, monkeypatch, tmp_path, bucket):
    create = catalog.create_table

    def strict(identifier, schema, location, properties):
        if location or not re.fullmatch("[0-9a-z_]+", identifier[-1]) or "history.expire." in " ".join(properties):
            raise BadRequestError("not allowed in S3 Tables")
        return create(identifier, schema, f"file://{tmp_path}/{identifier[-1]}--table-s3", properties=properties)

    monkeypatch.setattr(catalog, "create_table", strict)
    catalog.properties |= bucket
    assert write(catalog) == [f"server1_hr_orders{suffix}" for suffix in ("", "_rejected", "_upsert_journal")]
    assert offsets_in(catalog, "server1_hr_orders") == [(0, 0)]


def test_other_catalogs_keep_capitals(catalog):
    assert write(catalog)[0] == "Server1_HR_ORDERS"


def test_an_existing_table_loses_the_snapshot_age_that_raylog_has_set(catalog):
    assert "history.expire.max-snapshot-age-ms" in open_tables(catalog).main.table.properties
    catalog.properties |= BUCKETS[0]
    assert "history.expire.max-snapshot-age-ms" not in open_tables(catalog).main.table.properties
