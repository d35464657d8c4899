"""Makes a restarted GCS restart the actors of nodes that died while its predecessor was exiting.

The GCS stores a node's death first, and the restarts of its actors later. If it exits in between, as it can when the
head shuts down, its successor takes those actors for alive, and never restarts them.
"""

from raylog.actors.ray_internals.actor_table import ActorTable


def restart_stranded_actors(gcs_address: str, namespace: str, timeout_s: float) -> list[str]:
    """Report the workers of such actors in a namespace as failed, and return the actors' names.

    Raises OSError if the GCS does not respond in time.
    """
    table = ActorTable(gcs_address, timeout_s)
    actors = table.actors(namespace)
    live = {node.node_id for node in table.gcs.live_nodes()}  # read last, so that none that has just joined is missing
    stranded = [actor for actor in actors if actor.address.worker_id and actor.address.node_id not in live]
    for actor in stranded:
        table.report_lost(actor)
    return [actor.name or actor.class_name for actor in stranded]
