"""Requests, latency and internal work of clusters with up to 96 nodes, from the real roles in virtual time."""
