"""The standby controller, which serves a cluster while Ray's head is lost or cannot reach the bucket
(docs/internals/processes.md).

Ray can start no process without its head, so everything that a takeover needs is already running: the standby outside
the head's zone, and *reserves* on the nodes that run leaders. A leader process that runs in a reserve is a *guest*.

- ``controller.nodes.standby_keeper`` places these processes, and replaces the guests after a hand-back.
- ``takeover`` decides when the standby takes over and hands back, and ``standby`` carries that out.
- ``guests`` stands in for Ray while the standby is active.
"""
