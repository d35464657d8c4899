"""Runs the real controller against a modelled cluster, in virtual time and with rates in place of records.

The metadata log, placement, drains, the balancer, the autoscaler, the CPU meters and Metadata's choice of brokers are
real.

- ``cluster.simulate`` turns a ``scenario`` into a ``timeline``.
- ``cloud`` models Ray and the machines, ``leaders`` and ``gateways`` the roles, and ``clients`` the Kafka clients.
- ``demand`` computes the work that the loads cause, and ``flow`` how much of it the cluster does in each tick.
- ``launches`` limits the rate at which nodes start.
- ``pace`` saves CPU time in long runs, and ``recorder`` and ``proposals`` build the timeline.
"""
