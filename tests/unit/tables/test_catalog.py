"""Which catalog is opened, and how its files are accessed."""

from pathlib import Path

import pytest

pytest.importorskip("pyiceberg")

from pyiceberg.io import load_file_io

from raylog.model.errors import InvalidError
from raylog.model.settings.topic_config import effective
from raylog.tables.topic_tables import TopicTables
from tests.harness.json_server import Answers, serving
from tests.harness.tables import OWNER, records


@pytest.mark.long
def test_a_local_folder_has_a_default_catalog(open_catalog, tmp_path: Path) -> None:
    folder = tmp_path / "my data"
    catalog, namespace = open_catalog(f"{folder.as_uri()}?direct=true", {})
    TopicTables(catalog, namespace, "orders", OWNER, effective({})).add(records([b"a"]), {0: 1})
    assert namespace == ("raylog",)
    assert len([*folder.glob("tables/raylog/orders-*/data/**/*.parquet")]) == 1


def test_the_catalog_accesses_the_bucket_with_raylogs_settings(open_catalog, tmp_path: Path) -> None:
    url = "s3://bucket/some/prefix/?endpoint=http://127.0.0.1:9000&region=eu-west-1"
    named = {"type": "sql", "uri": f"sqlite:///{tmp_path}/catalog.db", "namespace": "shop"}
    catalog, namespace = open_catalog(url, named)
    assert namespace == ("shop",)
    assert catalog.properties["warehouse"] == "s3://bucket/some/prefix/tables"
    assert catalog.properties["s3.endpoint"] == "http://127.0.0.1:9000"
    assert catalog.properties["s3.region"] == "eu-west-1"


@pytest.mark.parametrize(
    ("url", "expected"),
    [
        ("gs://bucket/prefix", {"warehouse": "gs://bucket/prefix/tables"}),
        (
            "gs://bucket?endpoint=http://127.0.0.1:1",
            {"warehouse": "gs://bucket/tables", "gcs.service.host": "http://127.0.0.1:1", "gcs.oauth2.token": "none"},
        ),
        (
            "az://box/prefix?account=mine",
            {"warehouse": "abfss://box@mine.dfs.core.windows.net/prefix/tables", "adls.account-key": "a2V5"},
        ),
    ],
)
def test_the_catalog_accesses_google_and_azure_buckets_with_raylogs_settings(
    open_catalog, url: str, expected: dict[str, str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("AZURE_STORAGE_KEY", "a2V5")
    catalog, _ = open_catalog(url, {"type": "sql", "uri": f"sqlite:///{tmp_path}/catalog.db"})
    assert expected.items() <= catalog.properties.items()


@pytest.mark.parametrize(
    ("endpoint", "environ"),
    [
        ("https://mine.blob.core.chinacloudapi.cn", {}),
        ("https://mine.blob.core.chinacloudapi.cn", {"AZURE_STORAGE_SAS_TOKEN": "sv=1&sig=a"}),
        ("http://127.0.0.1:1/mine", {"AZURE_STORAGE_KEY": "a2V5"}),
        ("http://127.0.0.1:1/mine", {"AZURE_STORAGE_CONNECTION_STRING": "AccountName=mine;AccountKey=a2V5"}),
    ],
)
def test_tables_on_azure_use_the_endpoint_of_the_store(
    open_catalog, endpoint: str, environ: dict[str, str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The client is only created: it sends no request."""
    for name in ("AZURE_STORAGE_KEY", "AZURE_STORAGE_SAS_TOKEN", "AZURE_STORAGE_CONNECTION_STRING"):
        monkeypatch.delenv(name, raising=False)
    for name, value in environ.items():
        monkeypatch.setenv(name, value)
    named = {"type": "sql", "uri": f"sqlite:///{tmp_path}/catalog.db"}
    catalog, _ = open_catalog(f"az://box?account=mine&endpoint={endpoint}", named)
    files = load_file_io(catalog.properties).get_fs("abfss")
    assert files.service_client.url.startswith(endpoint)


@pytest.mark.long
@pytest.mark.parametrize("named", [{}, {"warehouse": "sales"}])
def test_a_rest_catalog_is_asked_for_a_warehouse_only_if_one_is_configured(
    open_catalog, tmp_path: Path, named: dict[str, str]
) -> None:
    path = f"/v1/config{'?warehouse=sales' if named else ''}"
    with serving(Answers()) as server:
        server.answers[path] = {"defaults": {}, "overrides": {}}
        catalog, _ = open_catalog(str(tmp_path), {"uri": server.url, **named})
        assert server.asked == [path]
    assert catalog.properties["warehouse"] == named.get("warehouse", f"file://{tmp_path}/tables")


def test_a_bucket_on_s3_needs_a_catalog(
    open_catalog,
) -> None:
    with pytest.raises(InvalidError, match="There is no catalog for tables"):
        open_catalog("s3://bucket", {})


@pytest.mark.parametrize("properties", [{"type": "nonsense"}, {"type": "sql"}])
def test_an_unusable_catalog_is_refused_with_a_clear_error(
    open_catalog, tmp_path: Path, properties: dict[str, str]
) -> None:
    with pytest.raises(InvalidError, match="The catalog for tables cannot be used"):
        open_catalog(str(tmp_path), properties)
