"""Builds records with keys, and registers their schemas."""

import json
from contextlib import nullcontext
from functools import partial

import pyarrow as pa

from raylog.registry.sources import StoredSchemas
from raylog.registry.state import RegistryState
from raylog.values.schema_registry import SchemaRegistry
from tests.harness.schema_registry import avro
from tests.harness.tables import records


def keyed(*entries, **options):
    """Build a record from each (key, value) or (key, value, headers). What is not bytes or None becomes JSON."""
    made = records([entry[1] for entry in entries], **options)
    headers = [list(entry[2].items()) if entry[2:] else [] for entry in entries]
    made = made.set_column(3, "key", records([entry[0] for entry in entries])["value"])
    return made.set_column(5, "headers", pa.array(headers, made["headers"].type))


class Subjects:
    """The state of the built-in registry, as the table of the topic ``orders`` sees it. Ids count from 1."""

    def __init__(self, may_lag=False):
        self._state, self._count = RegistryState(), 0
        stored = StoredSchemas(partial(nullcontext, self._state), "orders-value", may_lag, key_subject="orders-key")
        self.registry = SchemaRegistry(stored)

    def add(self, schema, subject="orders-key", kind="AVRO"):
        """Register a schema, and return the prefix of its records."""
        self._count += 1
        version = {"subject": subject, "version": self._count}
        text = f'syntax = "proto3"; {schema}' if kind == "PROTOBUF" else json.dumps(schema)
        value = {**version, "id": self._count, "schema": text, "schemaType": kind, "deleted": False}
        key = {"keytype": "SCHEMA", **version, "magic": 1}
        self._state.apply(self._count, json.dumps(key).encode(), json.dumps(value).encode())
        return b"\0" + self._count.to_bytes(4) + (b"\0" if kind == "PROTOBUF" else b"")

    def avro(self, schema, value, subject="orders-key"):
        return self.add(schema, subject) + avro(schema, value)
