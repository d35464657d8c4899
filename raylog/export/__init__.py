"""Exports a bucket's topics, groups and transactions to a log directory on which an Apache Kafka broker can start.

- ``export_run``: drives one export to completion.
- ``exporter``: finds the batches that remain to be copied, in rounds.
- ``copier``: appends those batches to Kafka's partition logs (``kafka_log``, ``log_segment``).
- ``broker_files``: adds the other files that a broker needs.
- ``group_state``: adds the groups' positions that Kafka stores differently.
- ``security``: decides on the broker's listeners, authentication and authorizer.
- ``settings``: decides which settings are exported.
- ``export_folder``: locks the log directory and saves the export's state in it.
- ``formats``: encodes Kafka's files.

docs/internals/copies.md explains the design.
"""
