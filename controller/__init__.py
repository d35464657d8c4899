"""The controller, which owns the cluster metadata, assigns partitions to leader processes, and publishes assignments
and routes.

``controller`` manages the lifecycle and dispatches calls to the components. ``ports`` defines the services that they
depend on, and ``context`` holds their shared dependencies. Each of these subpackages imports only from those listed
after it:

- ``balance`` moves partitions to balance load, and ``scaling`` decides how many nodes the load needs.
- ``partners`` chooses the brokers through which each zone's clients reach a leader.
- ``nodes`` tracks nodes as they join, leave and drain.
- ``links`` manages links to other Kafka clusters, and a standby's link to its primary.
- ``leaders`` handles calls from leaders, and starts, monitors and stops them.
- ``admin`` handles client requests for topics, settings, quotas, credentials and ACLs.
- ``placement`` assigns leaders to nodes, and new partitions to leaders.
- ``metadata`` contains the metadata log, its records, and the state built from them.

The remaining modules are:

- ``routes`` builds and serves the routing table.
- ``broker_switches`` orders the batches of producers that switch brokers.
- ``client_zones`` decides which zone each client is in.
- ``gateway_directory`` lists each zone's gateways, and ``gateway_reports`` keeps their latest reports.
- ``rounds`` schedules garbage collection and Iceberg table writes.
- ``table_offsets`` tells the leaders how far those tables have come.
- ``status`` builds the report for ``raylog status``, and ``metrics`` defines the metrics.
"""
