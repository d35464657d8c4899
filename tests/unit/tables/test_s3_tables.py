"""A catalog with the rules of Amazon S3 Tables, and the names that other catalogs keep."""

import json
import re
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer
from unittest.mock import Mock

import pytest

pytest.importorskip("pyiceberg")

from pyiceberg.exceptions import BadRequestError

from raylog.model.config import ClusterConfig
from raylog.model.settings.config_file import read_config_file
from raylog.model.settings.topic_config import effective
from raylog.tables.catalog import is_s3_tables
from raylog.tables.expiry import may_delete_files
from raylog.tables.file_io import delete_files
from raylog.tables.topic_tables import TopicTables
from tests.deploy.manifests import DEPLOY, REPOSITORY
from tests.harness.tables import OWNER, check_catalog, offsets_in, open_tables, records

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


def test_an_existing_table_loses_the_defaults_that_do_not_suit_the_service(catalog):
    defaults = {"history.expire.max-snapshot-age-ms", "write.metadata.delete-after-commit.enabled"}
    assert defaults <= open_tables(catalog).main.table.properties.keys()
    catalog.properties |= BUCKETS[0]
    assert defaults.isdisjoint(open_tables(catalog).main.table.properties)


@pytest.mark.parametrize(("settings", "column"), [({}, "orderid"), ({"column.names": "keep"}, "orderId")])
def test_columns_keep_their_capitals_only_on_request(catalog, settings, column):
    catalog.properties |= BUCKETS[2]
    open_tables(catalog, **settings).add(records([{"orderId": 7}]), {0: 1})
    assert catalog.load_table("shop.orders").schema().fields[-1].name == column


def test_existing_columns_keep_their_capitals(catalog):
    open_tables(catalog).add(records([{"orderId": 7}]), {0: 1})
    catalog.properties |= BUCKETS[2]
    open_tables(catalog).add(records([{"orderId": 8, "isPaid": True}], first=1), {0: 2})
    rows = catalog.load_table("shop.orders").scan().to_arrow().sort_by("offset")
    assert rows.select([5, 6]).to_pydict() == {"orderId": [7, 8], "ispaid": [None, True]}


@pytest.mark.parametrize(("location", "deletes"), [("s3://a1-b2--table-s3", False), ("s3://a/b--table-s3", True)])
def test_files_in_a_table_bucket_are_left_to_the_service(location, deletes):
    io = Mock()
    assert delete_files(io, [f"{location}/data/a.parquet"], location) == io.delete.called == deletes
    assert may_delete_files(Mock(properties={}, location=lambda: location)) == deletes


def test_the_policy_allows_the_catalog_operations_that_tables_use(catalog, monkeypatch):
    """The actions are from docs.aws.amazon.com/AmazonS3/latest/userguide/s3-tables-integrating-open-source.html."""
    actions = {
        "create_namespace": "CreateNamespace",
        "namespace_exists": "GetNamespace",
        "list_namespaces": "ListNamespaces",
        "list_tables": "ListTables",
        "create_table": "CreateTable PutTableData",
        "load_table": "GetTableMetadataLocation GetTableData",
        "commit_table": "UpdateTableMetadataLocation PutTableData GetTableData",
        "drop_table": "DeleteTable",
        "rename_table": "RenameTable",
        "table_exists": "GetTable",
    }
    for name in actions:
        monkeypatch.setattr(catalog, name, Mock(wraps=getattr(catalog, name)))
    catalog.properties |= BUCKETS[2]
    check_catalog(catalog)
    used = {action for name, each in actions.items() if getattr(catalog, name).called for action in each.split()}
    (statement,) = json.loads((DEPLOY / "aws" / "s3-tables-policy.json").read_bytes())["Statement"]
    assert set(statement["Action"]) == {f"s3tables:{action}" for action in (*used, "GetTableBucket")}


def test_the_guides_settings_sign_requests(open_catalog, tmp_path):
    guide = (REPOSITORY / "docs" / "guides" / "tables.md").read_text("utf-8")
    (tmp_path / "raylog.toml").write_text(re.search(r"### Amazon S3 Tables.*?```toml(.*?)```", guide, re.DOTALL)[1])
    values = read_config_file(tmp_path / "raylog.toml").values
    properties = ClusterConfig(store="s3://a").with_values(values, "the guide").catalog
    signatures = []

    class Endpoint(BaseHTTPRequestHandler):
        def do_GET(self):
            signatures.append(self.headers["Authorization"])
            self.send_response(200)
            self.end_headers()
            self.wfile.write(b'{"defaults": {}, "overrides": {}}')

    with HTTPServer(("127.0.0.1", 0), Endpoint) as server:
        threading.Thread(target=server.serve_forever).start()
        local = {"uri": f"http://127.0.0.1:{server.server_port}/iceberg"}
        local |= {"client.access-key-id": "test", "client.secret-access-key": "test"}
        try:
            assert is_s3_tables(*open_catalog("s3://a", properties | local))
        finally:
            server.shutdown()
    assert re.match(r"AWS4-HMAC-SHA256 Credential=test/\d+/us-east-1/s3tables/", signatures[0])
