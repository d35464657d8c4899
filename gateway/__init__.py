"""The gateway: the stateless process that Kafka clients connect to. The gateways of one node form one broker.

A request passes through these packages:

1. ``clients`` reads it from the connection. ``authentication`` has established the client's identity, and
   ``presence`` decides whether the client still waits for the request.
2. ``access`` checks it against the ACLs, and ``audit`` records changes and denials.
3. ``handlers`` has one handler for each Kafka API. Handlers receive a ``context`` and register in ``registry``.
4. ``fetch`` reads records from the bucket, and ``broker`` serves requests that need no leader process.
5. ``zone_cache`` shares data read from the bucket with the other gateways of the zone.
6. ``leaders`` finds the leader processes and sends them requests. ``uploads`` writes batches for leaders in other
   zones to the bucket.

``gateway`` assembles these components. ``readiness`` decides whether a load balancer should send clients to this
gateway. ``producers`` detects producers that are limited by their own settings, and ``metrics`` defines the metrics.
``redirects`` sends clients to the brokers that Metadata advertises, and to less busy gateways.
``kafka_apis`` lists Kafka's APIs, and ``compatibility`` generates docs/compatibility.md from the handlers.
"""
