"""Sends clients to the broker that Metadata advertises, or to a less busy gateway (docs/design/redirects.md).

- ``libraries`` lists the means that are safe for each client library.
- ``placement`` finds *stray* partitions: those that a client uses here, while Metadata advertises another broker.
- ``producers`` and ``consumers`` track one connection's stray partitions, and decide when to redirect them.
- ``switches`` makes a producer's first batches wait for those that it has sent to its previous gateway.
- ``shedding`` chooses the connections to close, and ``quiet_close`` closes a producer's without failing a batch.
- ``redirector`` joins these for one connection.
"""
