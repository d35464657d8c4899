"""The cluster's metadata.

- ``records`` has every change, and ``state`` applies them to the values in ``entities``.
- ``snapshot`` writes a state as records again, for checkpoints.
- ``metadata_log`` makes changes durable.
- ``deployments`` says which of two clusters keeps a bucket.
- ``new_ids`` draws the ids of topics and clusters.
"""
