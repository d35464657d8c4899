"""Gives a program the TLS settings of its Ray cluster (ray_tls.py), just before it imports Ray.

Ray reads these settings only from the environment, so ``ray status`` or a script's ``ray.init()`` could not otherwise
connect from a node's shell. The first rule that applies decides:

1. ``RAY_USE_TLS`` is set: nothing changes.
2. ``RAYLOG_RAY_TLS=1``: the program gets a certificate from Ray's token. This is for containers and workstations.
3. A Ray node with TLS and the program's token runs on this machine: the program uses that node's certificate.

With TLS, it also patches the modules of Ray's dashboard that would send the token to another node over HTTP
(ray_internals/dashboard_http.py).

The wheel has a second copy of this file, which ray_hook.pth imports whenever Python starts. It must therefore load
quickly, and imports nothing of Raylog's until rule 2 or the dashboard needs it.

PYTEST_DONT_REWRITE stops pytest from warning that this file was imported before Raylog's plugin.
"""

import os
import sys
from importlib.machinery import ModuleSpec, PathFinder, SourceFileLoader

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Mapping, MutableMapping, Sequence
    from types import ModuleType

USE_TLS = "RAY_USE_TLS"
_TLS_VARIABLES = (USE_TLS, "RAY_TLS_CA_CERT", "RAY_TLS_SERVER_CERT", "RAY_TLS_SERVER_KEY")
_DASHBOARD_MODULES = ("ray.dashboard.head", "ray.dashboard.modules.job.job_head", "ray.dashboard.state_aggregator")


def uses_tls(environ: Mapping[str, str]) -> bool:
    return environ.get(USE_TLS, "").lower() in ("1", "true")


def token_file(environ: Mapping[str, str]) -> str:
    home = environ.get("HOME") or os.path.expanduser("~")
    return environ.get("RAY_AUTH_TOKEN_PATH") or os.path.join(home, ".ray", "auth_token")


def read_token(environ: Mapping[str, str]) -> bytes:
    """Return the token that Ray would use in this environment. It is empty if there is no readable one."""
    if token := environ.get("RAY_AUTH_TOKEN"):
        return os.fsencode(token).strip()
    try:
        with open(token_file(environ), "rb") as file:
            return file.read().strip()
    except OSError:
        return b""


def use_cluster_tls(environ: MutableMapping[str, str]) -> None:
    """Apply this module's rules. Under rule 2, raises InvalidError if the certificate cannot be issued."""
    if USE_TLS in environ:
        return
    if environ.get("RAYLOG_RAY_TLS") == "1":
        from raylog.actors.startup.ray_tls import issue_certificate

        enable_tls(environ, issue_certificate(environ).variables)
    elif "RAY_RAYLET_PID" not in environ and (variables := _settings_of_local_node(read_token(environ))):
        enable_tls(environ, variables)  # a worker skips the search, because it has its node's settings


def enable_tls(environ: MutableMapping[str, str], variables: Mapping[str, str]) -> None:
    environ.update(variables)
    # With TLS, Ray's gRPC logs a harmless error whenever a driver exits.
    environ.setdefault("GRPC_VERBOSITY", "NONE")


def _settings_of_local_node(token: bytes) -> dict[str, str]:
    if not token:
        return {}
    import psutil

    for pid in psutil.pids():
        try:
            process = psutil.Process(pid)
            theirs = process.environ() if process.name() in ("raylet", "gcs_server") else {}
        except psutil.Error, OSError:
            continue
        if uses_tls(theirs) and read_token(theirs) == token:
            return {name: theirs[name] for name in _TLS_VARIABLES if name in theirs}
    return {}


class _RayLoader(SourceFileLoader):
    """Acts when Ray is executed. A finder holds Python's global import lock, so its own imports could deadlock."""

    def exec_module(self, module: ModuleType) -> None:
        use_cluster_tls(os.environ)
        super().exec_module(module)


class _DashboardLoader(SourceFileLoader):
    def exec_module(self, module: ModuleType) -> None:
        super().exec_module(module)
        if uses_tls(os.environ):
            from raylog.actors.ray_internals.dashboard_http import keep_token_on_node

            keep_token_on_node(self.name)


class _RayFinder:
    def find_spec(self, name: str, path: Sequence[str] | None, target: ModuleType | None = None) -> ModuleSpec | None:
        spec = PathFinder.find_spec(name, path, target) if name == "ray" or name in _DASHBOARD_MODULES else None
        if spec is not None and type(spec.loader) is SourceFileLoader:
            spec.loader = (_RayLoader if name == "ray" else _DashboardLoader)(name, spec.loader.path)
        return spec


def install() -> None:
    sys.meta_path.insert(0, _RayFinder())
