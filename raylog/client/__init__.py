"""The cluster client that the CLI, console, data sets and lab share. Most of it works with any Kafka cluster. The parts
that use Raylog's controller, partition moves, metrics or bucket do not.

- ``cluster`` holds the connection settings and creates librdkafka clients. ``connection`` sends the requests that
  librdkafka does not support.
- ``topics``, ``groups``, ``access``, ``transactions``, ``moves`` and ``controller`` each implement one area of
  administration, and return JSON-serialisable values.
- ``brokers``, ``offsets``, ``lag`` and ``node_metrics`` query a cluster's state. ``group_moves`` resets group offsets.
- ``balance_text`` explains the controller's balance report.
- ``recent_records`` samples a topic. ``schemas`` reads the registered schemas, with which ``decoding`` turns keys and
  values into JSON.
- ``share_member`` consumes in a share group, and ``transactional_producer`` commits whole transactions.
- ``properties``, ``properties_file`` and ``key_stores`` read the client properties.
- ``group_settings`` configures groups.
- ``topic_fetcher`` fetches a topic's batches, for ``groupless_consumer`` and the console.
- ``times`` parses points in time.
- ``tokens`` obtains OAuth tokens for authentication.
- ``facts`` gathers the input for the checks in ``raylog.doctor``.
- ``redrive`` sends dead letters back to their original topics.
"""
