"""Manages leader processes.

- ``leader_service`` handles their calls, and tells them which handovers to prefetch.
- ``assignments`` builds the full list of a leader's partitions, or the changes since its version.
- ``leader_keeper`` starts the leaders that are needed and stops the others. ``leader_watch`` replaces hung leaders.
- ``leader_loads`` stores their load reports, and estimates the speed of their nodes.
"""
