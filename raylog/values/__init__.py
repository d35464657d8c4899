"""The values of records as columns of Arrow, for tables and data sets alike.

``json_columns`` reads JSON objects, of which a ``json_schema`` may say more. ``avro_columns`` reads records by their
``avro_schema``, which may be in a ``schema_registry``.
``column_types`` says what a column may take, and ``casts`` brings values into it and finds those that do not fit.
"""
