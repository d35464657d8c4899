"""The group and transaction coordinators, as state machines without I/O.

``coordinator`` manages groups and their committed offsets. Membership is handled by one package per group protocol:
``classic``, ``consumer`` (KIP-848), ``share`` and ``streams``. ``transactions`` contains the transaction coordinator.

The other modules support them:

- State: ``group``, ``live_groups``, ``offsets`` and ``homes``.
- Persistence: ``records`` and ``state_log``.
- Request handling: ``commits``, ``descriptions`` and ``refusals``.
- Requests and wire formats: ``internal``, ``consumer_protocol`` and ``marker_requests``.
- The interface to the leader process: ``messages``, ``effects``, ``known_cluster`` and ``settings``.
- Consumer lag: ``lags``.
"""
