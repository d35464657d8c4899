"""Measures how the real controller scales and balances a modelled cluster, in virtual time.

The metadata log, placement, drains, the balancer, the autoscaler, the roles' load meters and Metadata's choice of
brokers are real. Rates stand in for records:

- ``cloud`` models Ray and the machines, ``leaders`` and ``gateways`` the roles, and ``clients`` the Kafka clients.
- ``cluster`` connects them to the controller's ports, and runs a ``scenario``.
- ``loads`` has the benchmark's scenarios and their targets.
"""
