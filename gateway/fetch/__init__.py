"""Serves Fetch requests, with records from leader processes or from the bucket.

Instead of records, a leader may return a *read plan*: the ranges of objects from which the gateway can read them. Every
fetch passes through these modules, in this order:

1. ``sessions`` finds the connection's subscription, by the rules of Kafka's fetch sessions.
2. ``subscription`` applies the changes in the request, the routes and the ACLs to the ``subscribed`` partitions.
3. ``waiting`` decides when the fetch is complete, and ``alarms`` end its wait. ``leader_reads`` finds the records of
   one leader's partitions: in a ``tail``, in the ``plan_cache``, or at the leader through ``leader_requests``.
4. ``planned_reads`` reads the records of read plans from the bucket.
5. ``sparse_records`` adapts the records of logs with offset gaps.
6. ``responses`` encodes the response.

A ``feed`` keeps the tails of one leader's partitions for all consumers, by polling one of the ``feed_sources``.

``context`` holds the services that a fetch uses, and ``answers`` the per-partition response types. ``share_sessions``
has the sessions of share group members, and ``shared_records`` reads their records.
"""
