"""Lists and ends actors through the GCS alone. Ray's public API needs a handle, and unpickles the actor's class."""

from typing import Any

from raylog.actors.ray_internals.cluster_state import GcsReader
from raylog.actors.ray_internals.names import private


class ActorTable:
    """Each call raises OSError if the GCS does not respond in time."""

    def __init__(self, gcs_address: str, timeout_s: float) -> None:
        self._address, self._timeout_s = gcs_address, timeout_s
        self.gcs = GcsReader(gcs_address, timeout_s)

    def actors(self, namespace: str) -> list[Any]:
        """Return the GCS's record of each actor in a namespace that is not dead."""
        request = private("ray.core.generated.gcs_service_pb2:GetAllActorInfoRequest")(show_dead_jobs=True)
        rows = self._call(_actor_service(), "GetAllActorInfo", request).actor_table_data
        return [row for row in rows if row.ray_namespace == namespace and row.state != row.DEAD]

    def kill(self, actor: Any) -> None:
        """Kill an actor permanently."""
        request = private("ray.core.generated.gcs_service_pb2:KillActorViaGcsRequest")
        self._call(
            _actor_service(), "KillActorViaGcs", request(actor_id=actor.actor_id, force_kill=True, no_restart=True)
        )

    def report_lost(self, actor: Any) -> None:
        """Report an actor's worker as failed, so that Ray restarts the actor."""
        worker = {
            "worker_address": actor.address,
            "exit_type": "SYSTEM_ERROR",
            "exit_detail": "The worker's node is dead.",
        }
        request = private("ray.core.generated.gcs_service_pb2:ReportWorkerFailureRequest")(worker_failure=worker)
        service = private("ray.core.generated.gcs_service_pb2_grpc:WorkerInfoGcsServiceStub")
        self._call(service, "ReportWorkerFailure", request)

    def _call(self, service: Any, method: str, request: Any) -> Any:
        import grpc

        metadata = [("ray_cluster_id", self.gcs.cluster_id())]
        try:
            with private("ray._private.gcs_utils:create_gcs_channel")(self._address) as channel:
                return getattr(service(channel), method)(request, timeout=self._timeout_s, metadata=metadata)
        except grpc.RpcError as error:
            raise OSError(str(error)) from error


def _actor_service() -> Any:
    return private("ray.core.generated.gcs_service_pb2_grpc:ActorInfoGcsServiceStub")
