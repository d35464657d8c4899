"""Accesses Ray's state in Redis for the Helm chart's reconciler. Usage: python -m ...redis_state ACTION

find   Exit with 0 if a new Ray head would find its cluster's state.
clear  Delete that state, and exit with 0 if none is left.

It reads the variables that KubeRay gives a head: ``RAY_REDIS_ADDRESS``, ``REDIS_PASSWORD`` and
``RAY_external_storage_namespace``.
"""

import os
import sys

from raylog.actors import ray_internals

if __name__ == "__main__":
    _redis = os.environ["RAY_REDIS_ADDRESS"].split(",")[0], os.environ["REDIS_PASSWORD"]
    if sys.argv[1] == "clear":
        sys.exit(not ray_internals.clear_redis(*_redis, os.environ["RAY_external_storage_namespace"]))  # noqa: SIM112
    sys.exit(not ray_internals.session_in_redis(*_redis))
