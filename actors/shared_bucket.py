"""Keeps a directory bucket from being shared through an NFS mount that hides other machines' changes.

Such a mount is safe on a single machine. A deployment that starts like that records its machine in Ray's Global Control
Service, and the roles and tasks of any node that joins later then refuse the bucket, whatever their own mount.
"""

from functools import cache
from pathlib import Path
from typing import Final

from raylog.actors import ray_internals
from raylog.actors.settings import NAMESPACE
from raylog.model.errors import InvalidError
from raylog.storage.mounts import check_bucket_mount, network_mount
from raylog.storage.stores.store_url import local_folder

_SOLE_MACHINE_KEY: Final = "sole-machine"


def is_one_machine() -> bool:
    """Return whether all nodes of this process's Ray cluster have one address."""
    import ray

    nodes: list[dict[str, object]] = ray.nodes()
    return len({node["NodeManagerAddress"] for node in nodes if node["Alive"]}) == 1


def record_sole_machine(store_url: str) -> None:
    """Before a deployment starts on this machine, record whether it must stay there."""
    mount = None if (folder := local_folder(store_url)) is None else network_mount(folder)
    if mount is not None and mount.missing_bucket_options:
        ray_internals.kv_put(_SOLE_MACHINE_KEY, _own_address().encode(), NAMESPACE)
    else:
        ray_internals.kv_delete(_SOLE_MACHINE_KEY, NAMESPACE)


@cache
def require_safe_bucket(folder: Path) -> None:
    """Raise InvalidError if this node must not use the bucket in ``folder``. Blocking."""
    if (mount := network_mount(folder)) is None or not mount.is_nfs:
        return
    sole = ray_internals.kv_get(_SOLE_MACHINE_KEY, NAMESPACE)
    if sole is None:
        check_bucket_mount(folder)
    elif sole.decode() != _own_address():
        raise InvalidError(
            f"This node cannot share the bucket {folder}, because the NFS mount on {sole.decode()} can hide other "
            "machines' changes: stop Raylog, mount it with '-o lookupcache=none,cto' on every machine, and start again."
        )


def _own_address() -> str:
    import ray

    return str(ray.util.get_node_ip_address())
