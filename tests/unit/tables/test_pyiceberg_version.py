"""Raylog uses private names of pyiceberg, so it requires one exact version. Review each use before you change it."""

import tomllib
from importlib.metadata import version
from pathlib import Path
from pkgutil import resolve_name

import pytest

pytest.importorskip("pyiceberg")


@pytest.mark.parametrize(
    "name",
    [
        "catalog.glue:GlueCatalog._is_s3tables_database",
        "io.pyarrow:PyArrowFileIO._initialize_fs",
        "io.pyarrow:_ConvertToIcebergWithoutIDs",
        "io.pyarrow:_dataframe_to_data_files",
        "io.pyarrow:_read_all_delete_files",
        "manifest:ManifestWriterV2._meta",
        "table:Transaction._append_snapshot_producer",
        "table:Transaction._apply",
    ],
)
def test_the_private_names_exist(name):
    assert resolve_name(f"pyiceberg.{name}")


def test_every_extra_requires_exactly_the_tested_version():
    project = tomllib.loads((Path(__file__).parents[3] / "pyproject.toml").read_text())["project"]
    required = [one for extra in project["optional-dependencies"].values() for one in extra if "pyiceberg" in one]
    assert {one.partition("==")[2] for one in required} == {version("pyiceberg")}
