"""The partitions that this leader process hosts.

``hosted`` indexes them by topic id and by topic name. Each has a state machine (``raylog.partition``), its newest
batches (``tail_cache``), and usage counters, from which ``load_meter`` builds load reports for the controller.
Each kind of periodic work has a ``work_list`` of the partitions that it must visit.
"""
