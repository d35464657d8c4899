"""Measures nodes at the load that the cost estimate prices, on a machine with far fewer cores than they need.

The roles run as real processes, with TLS, threads and sockets, but in virtual time (bench/README.md#busy-nodes).

- ``virtual_time`` gives each process a core of its own, and models the file systems.
- ``roles`` starts a source tree's controller, leaders and gateways, and ``clients`` loads and measures them.
- ``cluster`` runs both from the benchmark's own process, which stays in real time. ``plan`` has what they exchange.
- ``figures`` turns the samples into a table, and ``price`` into a monthly bill.
"""
