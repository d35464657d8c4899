"""Makes a restarted GCS restart the actors of nodes that died while its predecessor was exiting.

The GCS stores a node's death first, and the restarts of its actors later. If it exits in between, as it can when the
head shuts down, its successor takes those actors for alive, and never restarts them.
"""

from typing import Any

from raylog.actors.ray_internals.cluster_state import GcsReader
from raylog.actors.ray_internals.names import private


def restart_stranded_actors(gcs_address: str, namespace: str, timeout_s: float) -> list[str]:
    """Report the workers of such actors in a namespace as failed, and return the actors' names.

    Raises OSError if the GCS does not respond in time.
    """
    import grpc

    gcs = GcsReader(gcs_address, timeout_s)
    options = {"timeout": timeout_s, "metadata": [("ray_cluster_id", gcs.cluster_id())]}
    try:
        with private("ray._private.gcs_utils:create_gcs_channel")(gcs_address) as channel:
            stub = private("ray.core.generated.gcs_service_pb2_grpc:ActorInfoGcsServiceStub")(channel)
            request = private("ray.core.generated.gcs_service_pb2:GetAllActorInfoRequest")(show_dead_jobs=True)
            rows = stub.GetAllActorInfo(request, **options).actor_table_data
            actors = [row for row in rows if row.ray_namespace == namespace and row.state != row.DEAD]
            # The nodes are read last, so that none that has just joined is missing.
            live = {node.node_id for node in gcs.live_nodes()}
            stranded = [actor for actor in actors if actor.address.worker_id and actor.address.node_id not in live]
            stub = private("ray.core.generated.gcs_service_pb2_grpc:WorkerInfoGcsServiceStub")(channel)
            for actor in stranded:
                stub.ReportWorkerFailure(_failure(actor.address), **options)
    except grpc.RpcError as error:
        raise OSError(str(error)) from error
    return [actor.name or actor.class_name for actor in stranded]


def _failure(address: Any) -> Any:
    worker = {"worker_address": address, "exit_type": "SYSTEM_ERROR", "exit_detail": "The worker's node is dead."}
    return private("ray.core.generated.gcs_service_pb2:ReportWorkerFailureRequest")(worker_failure=worker)
