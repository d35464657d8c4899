"""Runs Raylog's clusters for one JVM, without Ray. Requests and responses are lines of JSON on the standard streams.

Raylog is patched in two ways. A broker gets the id that the test chose, although Raylog counts from 1. A listener
without authentication has a given user, in place of the test's ``principal.builder.class``.
"""

import gc
import json
import logging
import os
import shutil
import sys
import tempfile
import traceback
from collections import defaultdict
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any
from unittest.mock import patch

import tests.interpreted  # noqa: F401
from raylog.controller.admin import configs as controller_configs
from raylog.gateway.clients import server
from raylog.gateway.clients.connection import ClientConnection
from raylog.gateway.handlers import configs as gateway_configs
from raylog.model.ids import broker_named
from raylog.model.settings import broker_config
from tests.kafka_suite.nodes import NodeCluster
from tests.kafka_suite.settings import ADAPTER_LISTENER, ADAPTER_USER, NotApplicableError, Settings, settings_for


class Host:
    def __init__(self, wal: str) -> None:
        self._wal = wal
        self._clusters: dict[str, NodeCluster] = {}
        self._listener_users: Mapping[str, str] = {}

    def patch_raylog(self) -> None:
        patch.object(server, "ClientConnection", self._connection_with_user).start()
        for module in (broker_config, controller_configs, gateway_configs):
            patch.object(module, "broker_named", lambda text: 0 if text == "0" else broker_named(text)).start()

    def handle(self, cluster: str, action: str, arguments: Mapping[str, Any]) -> object:
        """Perform ``set_users``, ``configure``, ``stop`` or a method of ``Nodes``."""
        if action == "set_users":
            self._listener_users = {**arguments, ADAPTER_LISTENER: ADAPTER_USER}
            return None
        if action == "configure":
            return self._configure(
                cluster, settings_for(arguments["test"]), arguments["first_node"], arguments["brokers"]
            )
        if action == "stop":
            return self._stop(self._clusters.pop(cluster))
        running = self._clusters[cluster]
        return running.run(getattr(running.nodes, action)(**arguments))

    def _configure(
        self, name: str, settings: Settings, first_node: Mapping[str, object], brokers: Sequence[int]
    ) -> None:
        """Start a cluster's controller, or restart it with new settings."""
        for rejection in settings.dropped:
            logging.warning("The adapter drops a setting: %s", rejection)
        is_new = name not in self._clusters
        cluster = self._clusters[name] = self._new_cluster(settings) if is_new else self._clusters[name]
        cluster.first_node, cluster.brokers = first_node, brokers
        cluster.broker_configs = settings.broker | cluster.zone_settings  # without the test fixture's faster defaults
        if is_new:
            cluster.start()
            for change in settings.credentials:
                cluster.run(cluster.nodes.controller.alter_credentials(change))
        else:
            cluster.run(cluster.nodes.controller.stop())
            cluster.run(cluster.nodes.controller.start())

    def _new_cluster(self, settings: Settings) -> NodeCluster:
        folder = Path(tempfile.mkdtemp(prefix="raylog-"))
        url = {"file": f"file://{folder}/wal?capacity=1GiB&segment=16MiB", "object": "object:?interval_ms=20"}[
            self._wal
        ]
        return NodeCluster(
            folder,
            wal={self._wal: url},
            default_wal=self._wal,
            gateways=0,
            zones=defaultdict(str),
            limits=settings.limits,
            security=settings.security,
        )

    def _stop(self, cluster: NodeCluster) -> None:
        try:
            cluster.stop()
        finally:
            shutil.rmtree(cluster.folder, ignore_errors=True)

    def _connection_with_user(self, owner: Any, shared: Any, listener: Any, *more: Any) -> ClientConnection:
        connection = ClientConnection(owner, shared, listener, *more)
        connection.user = self._listener_users.get(listener.name, connection.user)
        return connection


def main(wal: str) -> None:
    # Linux shares the CPUs between sessions. In the JVM's session, a test's 80 threads would starve the brokers.
    os.setsid()
    logging.basicConfig(level=logging.WARNING, format="%(asctime)s RAYLOG %(levelname)s %(message)s")
    host = Host(wal)
    host.patch_raylog()
    gc.freeze()
    print(json.dumps({"result": "ready"}), flush=True)
    for line in sys.stdin:
        try:
            response = {"result": host.handle(**json.loads(line))}
        except NotApplicableError as error:
            response = {"obstacle": str(error)}
        except Exception:  # noqa: BLE001  (the test fails with it)
            response = {"error": traceback.format_exc()}
        print(json.dumps(response), flush=True)
    os._exit(0)  # the JVM has exited, perhaps during a test


if __name__ == "__main__":
    main(sys.argv[1])
