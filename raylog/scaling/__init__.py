"""The interface for scaling policies, which choose a cluster's number of nodes: see docs/guides/scaling-policies.md.

Only the names exported here are public.
"""

from raylog.scaling.policy import DefaultPolicy, Observation, ScalingPolicy

__all__ = ["DefaultPolicy", "Observation", "ScalingPolicy"]
