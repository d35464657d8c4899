"""Adds records to tables with whichever Raylog is on the path: ``python released_writer.py FOLDER REGISTRY_URL``.

It reads pickled (topic, settings, records, crashes) from standard input, and responds with the error, if any.
"""

import pickle
import sys
from contextlib import nullcontext
from pathlib import Path
from unittest.mock import patch
from uuid import UUID

import pyarrow.compute as pc

from raylog.model.settings.topic_config import effective
from raylog.registry.http_client import HttpRegistry
from raylog.tables import topic_tables
from raylog.tables.catalog import open_catalog
from raylog.tables.topic_table import Owner
from raylog.values.schema_registry import SchemaRegistry


def opened(catalog, url, topic, settings):
    owner = Owner(cluster_id="here", topic_id=UUID(int=1), others=frozenset())
    config = effective({f"raylog.table.{name}": value for name, value in settings.items()})
    return topic_tables.TopicTables(catalog, ("shop",), topic, owner, config, SchemaRegistry(HttpRegistry(url)))


def catch_up(tables, log):
    """Add the records of a partition's log from the table's own offset on."""
    tables.add(log.filter(pc.field("offset") >= tables.offsets.get(0, 0)), {0: len(log)})


def main(folder, url):
    assert Path(topic_tables.__file__).is_relative_to(Path.cwd())
    catalog, _ = open_catalog(folder, {})
    commit = catalog.commit_table

    def only_rejected(table, *changes):
        if not table.name()[-1].endswith("_rejected"):
            raise OSError("crashed")
        return commit(table, *changes)

    while sys.stdin.buffer.peek():
        topic, settings, log, crashes = pickle.load(sys.stdin.buffer)
        try:
            with patch.object(catalog, "commit_table", only_rejected) if crashes else nullcontext():
                catch_up(opened(catalog, url, topic, settings), log)
            print(flush=True)
        except Exception as error:  # noqa: BLE001  (a round reports any error as the table's fault)
            print(repr(str(error)), flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
