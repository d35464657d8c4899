"""The checks of a cluster's WAL classes before it starts."""

import pytest

from raylog.actors.startup.configuration import build_config
from raylog.model.errors import InvalidError


def build(**wal):
    return build_config(None, {"store": "s3://bucket/prefix", "wal": wal}, "test", pytest.fail, joins=True)


def test_only_a_wal_that_backups_would_take_for_an_object_wal_is_refused(tmp_path):
    with pytest.raises(InvalidError, match="declare it under another name"):
        build(object=tmp_path.as_uri())
    assert set(build(object="object:?interval_ms=100", fast=tmp_path.as_uri()).wal) == {"object", "fast"}
