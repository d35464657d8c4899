"""State and logic for the requests that a gateway serves without a leader process.

- ``broker`` holds the broker's identity and the state kept between requests. It assigns producer ids from blocks that
  the controller allocates.
- ``cluster_view`` chooses the broker that Metadata advertises for each partition. ``producer_view`` advertises brokers
  under virtual ids to producers that opt in. ``balancer_view`` serves clients behind a load balancer.
- ``client_zones`` finds a client's zone. ``connection_zone`` tracks a connection's rack and its cross-zone traffic.
- ``redirect_backoff`` spaces the attempts to send a client to another broker.
- ``broker_probes`` finds failed brokers while the controller is unavailable.
- ``telemetry`` tells clients which metrics to push (KIP-714), and exports those metrics.
"""
