"""Consumers of many partitions, with and without fetch sessions, whose every response is compared with a full fetch.

A subscription reports only the partitions that it has marked as changed, so a lost wake-up stalls a partition until its
next change. Busy partitions would hide that. Some runs therefore end with a phase in which partitions change rarely.
"""
