"""The write path, from a produced batch to its result. ``write_path`` builds the components.

1. ``admission`` applies backpressure, holding the batch while the write buffer, the WAL or the bucket is full.
2. ``takeover_queue`` holds it while its partition is still moving here from another leader.
3. ``transaction_admission`` holds a transaction's first batch for a partition until ``transaction_verifier`` has
   confirmed the partition with the transaction's coordinator.
4. ``produce`` checks the batch, and ``append`` adds it to the WAL, the write buffer and the tail cache.
5. ``acks`` sends the result once the batch is durable in the WAL.

``kafka_produce`` splits a Produce request in Kafka's own form into such batches. ``log_start`` handles the other kind
of write: advancing a partition's log start offset.
"""
