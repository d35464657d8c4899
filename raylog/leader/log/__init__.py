"""The leader's log in the bucket, and its state. One log holds the batches and the events of many partitions.

``recovery`` opens the log and the WAL when a leader starts: it folds checkpoint and slots into a ``log_state``. From then on
``checkpoints`` writes a new one now and then, as ``checkpoint_format`` encodes it, so that the next recovery is short.

``releases`` remembers partitions that went to other leaders, ``handover_reader`` reads what came from them. ``row_location`` says
where in the bucket an index row points. ``followed_log`` reads a log without taking it over, as garbage collection does.
"""
