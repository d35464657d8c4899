"""Replicates promoted topics back to their link's source cluster, so that it stays ready for a failback.

This applies after a promotion with ``--keep-source``. The source is then said to *follow* this cluster. The
``record_sync`` module has the rules.
"""
