"""Glue, as moto has it, with the tables' files on S3."""

import threading
from collections.abc import Iterator
from typing import Any

import boto3
import pytest

pytest.importorskip("pyiceberg")

from raylog.model.settings.topic_config import effective
from raylog.tables.catalog import open_catalog
from raylog.tables.topic_tables import TopicTables
from tests.harness.moto_server import make_moto_server
from tests.harness.tables import OWNER, check_catalog, records

pytestmark = pytest.mark.long

_REGION = "us-east-1"
_LOGIN = {"AWS_ACCESS_KEY_ID": "testing", "AWS_SECRET_ACCESS_KEY": "testing", "AWS_EC2_METADATA_DISABLED": "true"}


@pytest.fixture
def glue(monkeypatch: pytest.MonkeyPatch) -> Iterator[Any]:
    """A catalog as the cluster opens it, by its configuration."""
    for name, value in _LOGIN.items():
        monkeypatch.setenv(name, value)
    server = make_moto_server(0)
    thread = threading.Thread(target=server.serve_forever, daemon=True)
    thread.start()
    endpoint = f"http://127.0.0.1:{server.server_port}"
    boto3.client("s3", endpoint_url=endpoint, region_name=_REGION).create_bucket(Bucket="raylog")
    properties = {"type": "glue", "glue.endpoint": endpoint, "glue.region": _REGION}
    yield open_catalog(f"s3://raylog/cluster?endpoint={endpoint}&region={_REGION}", properties)[0]
    server.shutdown()
    thread.join()
    server.server_close()


def test_glue_keeps_tables(glue: Any) -> None:
    check_catalog(glue)


def test_s3_tables_chooses_the_location(glue: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    """moto has no federated databases, so this adds what Glue responds for one."""
    get_database, create_table = glue.glue.get_database, glue.glue.create_table
    federated = {"FederatedDatabase": {"ConnectionType": "aws:s3tables"}}

    def allocating(**request: Any) -> Any:
        storage = {"StorageDescriptor": {"Location": f"s3://raylog/{request['TableInput']['Name']}--table-s3"}}
        return create_table(**request | {"TableInput": request["TableInput"] | storage})

    glue.create_namespace("lake")
    monkeypatch.setattr(
        glue.glue, "get_database", lambda **at: {"Database": get_database(**at)["Database"] | federated}
    )
    monkeypatch.setattr(glue.glue, "create_table", allocating)
    TopicTables(glue, ("lake",), "ORDERS", OWNER, effective({})).add(records([b"a"]), {0: 1})
    table = glue.load_table(("lake", "orders"))
    assert table.location() == "s3://raylog/orders--table-s3"
    assert not any(name.startswith("history.expire.") for name in table.properties)
    assert table.scan().to_arrow()["value"].to_pylist() == [b"a"]
