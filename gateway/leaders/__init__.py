"""Sends requests to leader processes.

Gateways use this package for client requests, and leaders use it to call each other, so it is a layer below both roles.

- ``leaders`` assembles the components and opens connections. ``peers`` adapts them for calls between leaders.
- ``routing`` keeps a copy of the controller's routing table. ``router`` finds the leader of a partition or coordinator
  in that table, and sends requests to one or several leaders.
- ``leader_channels`` manages the connections to all leaders, and ``leader_channel`` is one such connection. ``budget``
  counts the bytes in flight, and ``backlog`` each client's unread requests. ``reach`` detects unreachable nodes.
- ``produce_channel`` is the connection on which all clients' batches for a leader share their messages.
- ``zone_traffic`` counts cross-zone bytes, and ``crossings`` attributes them to clients and topics.
- ``relay_probe`` examines the relay's folder for ``raylog doctor``.
"""
