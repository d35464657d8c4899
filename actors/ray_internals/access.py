"""Reads this process's credentials, and checks that Ray's GCS responds and accepts them, before a command connects."""

from raylog.actors.ray_internals.names import WITHOUT_PROXY, private


def token_in_use() -> bytes:
    """Return the token that Ray has loaded in this process, if it uses one. Its file may have changed since."""
    if not private("ray._private.authentication.authentication_utils:is_token_auth_enabled")():
        return b""
    loader = private("ray._raylet:AuthenticationTokenLoader").instance()
    token: str = private("ray._raylet:AuthenticationTokenLoader.get_raw_token")(loader)
    return token.encode()


def rejects_credentials(gcs_address: str, timeout_s: float) -> bool:
    """Return whether the GCS would refuse ``ray.init`` for a missing or wrong token, which Ray retries for 20 s."""
    import grpc
    from ray.exceptions import AuthenticationError

    ensure_token = private("ray._private.authentication.authentication_token_setup:ensure_token_if_auth_enabled")
    try:
        ensure_token(create_token_if_missing=False)
        _request_cluster_id(gcs_address, timeout_s)
    except AuthenticationError:
        return True
    except grpc.RpcError as error:
        return bool(error.code() == grpc.StatusCode.UNAUTHENTICATED)
    return False


def gcs_responds(gcs_address: str, timeout_s: float) -> bool:
    """Return whether the GCS responds in time, if only with a refusal. A suspended GCS still accepts connections."""
    import grpc

    try:
        _request_cluster_id(gcs_address, timeout_s)
    except grpc.RpcError as error:
        return error.code() not in (grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.DEADLINE_EXCEEDED)
    return True


def _request_cluster_id(gcs_address: str, timeout_s: float) -> None:
    request = private("ray.core.generated.gcs_service_pb2:GetClusterIdRequest")
    with private("ray._private.grpc_utils:init_grpc_channel")(gcs_address, WITHOUT_PROXY) as channel:
        gcs = private("ray.core.generated.gcs_service_pb2_grpc:NodeInfoGcsServiceStub")(channel)
        gcs.GetClusterId(request(), timeout=timeout_s)
