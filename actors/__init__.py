"""Runs gateways, leader processes and the controller as Ray actors, and batch work as Ray tasks.

The only other package that imports Ray is raylog/data.
"""
