"""The coordinators of groups and of transactions that live in this leader. ``leader_coordinators`` builds them.

``topic_coordinators`` makes one for each partition of ``__consumer_offsets`` (``group_coordinators``) and ``__transaction_state``
(``transaction_coordinators``) that is led here. Each runs a pure state machine (``raylog.coordination``) in a ``runtime``, which
loads it from the partition, appends its records to that (``internal_log``), and keeps its ``timers``. ``dead_letters`` writes
what share groups have given up into their queues.
"""
