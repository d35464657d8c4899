"""Sends clients to the broker that Metadata advertises, or to a less busy gateway (docs/internals/routing.md).

- ``libraries`` lists the means that are safe for each client library.
- ``placement`` finds *stray* partitions: those that a client uses here, while Metadata advertises another broker.
- ``producers`` and ``consumers`` track one connection's stray partitions, and decide when to redirect them.
- ``order`` keeps a producer's order across brokers. ``switches`` runs it, ``ordered_connection`` performs its effects,
  and ``broker_history`` tells which partitions need it. ``controller_outage`` bounds the wait for the controller.
- ``overload`` decides when to give a backlog back without a move, and ``rejections`` encodes the responses.
- ``shedding`` chooses the connections to close, and ``quiet_close`` stops a producer without failing a batch.
- ``redirector`` joins these for one connection.
"""
