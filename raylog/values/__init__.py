"""Decodes record values into Arrow columns, for both Iceberg tables and Ray Data datasets.

A value that cannot be decoded, or does not match the column types, is called a misfit.

- ``json_groups`` decodes any JSON for a table, and ``json_columns`` objects for a dataset. Both use ``json_reader``.
- ``shaped_values`` applies the ``shapes`` that a ``json_schema`` or Kafka Connect's ``connect_types`` declare.
- ``typed_columns`` decodes records with an ``avro_schema`` or a ``protobuf_schema``.
- ``registered_columns`` decodes values of any format whose ``registered`` schema comes from a ``schema_registry``.
- ``writer_groups`` groups values by schema, and decodes each group with a ``native`` decoder or in Python.
- ``avro_encoder`` does the reverse, for the console and for datasets that are written as Avro.
- ``column_types`` decides which types a column accepts.
- ``casts`` converts values to a column's type and isolates misfits.
"""
