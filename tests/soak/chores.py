"""What happens to a soak's cluster besides its clients: restarts, scaling, and the table's maintenance."""

import time
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from itertools import chain, cycle
from random import Random

import psutil
from confluent_kafka.admin import ResourceType
from pyiceberg.exceptions import CommitFailedException, NoSuchTableError
from pyiceberg.table import Table

from raylog.actors.process.old_logs import delete_logs_of_leaders, delete_logs_of_the_dead
from raylog.lab.clients.client import Place
from raylog.lab.history.journal import Journal
from raylog.tables.catalog import open_catalog
from raylog.tables.expiry import SNAPSHOT_AGE
from raylog.tables.topic_table import TIDIED
from tests.harness.group_connection import Connection
from tests.harness.load import assert_eventually
from tests.soak.clients import CHECKED, TABLE, Events, SoakClient
from tests.soak.cluster import HEAD, LASTING, PASSING, SoakCluster
from tests.soak.samples import Event

_RESTART_EVERY_S = 30
_NODE_LIFE_S = 30
_SCALING_S_MAX = 300
_MAINTENANCE_EVERY_S = 30
_SNAPSHOT_AGE_MS = 20_000
_LOG_RETENTION_S = 20
_LEADER_LOG_RETENTION_S = 120
_POLL_INTERVAL_S = 1.0
_INCREMENTAL_ALTER_CONFIGS = 44


class Chore(SoakClient):
    def __init__(self, cluster: SoakCluster, place: Place, journal: Journal, events: Events, rng: Random) -> None:
        super().__init__(type(self).__name__.lower(), place, journal, events)
        self.cluster = cluster
        self.rng = rng


class Restarts(Chore):
    """Kills the controller once, early in the warm-up, and then the gateway and the leaders of the lasting node.

    The head's roles stay, because a restart would hide their leaks.
    """

    def run(self) -> None:
        turns = cycle(
            [(LASTING, "GatewayActor", Event.GATEWAY_RESTART), (LASTING, "LeaderActor", Event.LEADER_RESTART)]
        )
        for name, title, event in chain([(HEAD, "ControllerActor", Event.CONTROLLER_RESTART)], turns):
            if self.stopping.wait(_RESTART_EVERY_S):
                return
            if (host := self.cluster.host(name)) and (pids := host.node.roles(title)):
                with suppress(psutil.NoSuchProcess):
                    psutil.Process(self.rng.choice(pids)).kill()
                    self.events.add(event)
            self._wait_until_writable()

    def _wait_until_writable(self) -> None:
        """On a slow machine, a fixed interval would leave no time for the other events."""
        killed_s = self.journal.now()
        for _ in self.rounds(_POLL_INTERVAL_S):
            if all(self.journal.progress(partition).acknowledged_sent_at > killed_s for partition in CHECKED):
                return


class LogCleanup(Chore):
    """Deletes old logs as a gateway does, but after seconds or minutes instead of a day or a month."""

    def run(self) -> None:
        for _ in self.rounds(_LOG_RETENTION_S):
            for host in list(self.cluster.hosts.values()):
                for folder in host.disk.glob("ray/session_2*/logs"):
                    delete_logs_of_the_dead(folder, round(1000 * (time.time() - _LOG_RETENTION_S)))
                for folder in host.disk.glob("raylog-*/logs"):
                    delete_logs_of_leaders(folder, round(1000 * (time.time() - _LEADER_LOG_RETENTION_S)))


class Cloud(Chore):
    """Boots and stops the instances of Ray's autoscaler."""

    def run(self) -> None:
        for _ in self.rounds(_POLL_INTERVAL_S):
            added, removed = self.cluster.follow_autoscaler()
            self.events.add(Event.NODE_ADDITION, added)
            self.events.add(Event.NODE_REMOVAL, removed)


class Scaling(Chore):
    """Raises and lowers the minimum number of nodes, and waits each time until the cluster has followed."""

    def run(self) -> None:
        for nodes in cycle((3, 2)):
            if self.stopping.wait(_NODE_LIFE_S):
                return
            self._set_minimum(nodes)
            deadline_s = self.journal.now() + _SCALING_S_MAX
            while bool(self.cluster.host(PASSING)) != (nodes == 3) and not self.stopping.wait(_POLL_INTERVAL_S):
                if self.journal.now() > deadline_s:
                    self.journal.oddity(f"no progress: the cluster has not had {nodes} nodes for {_SCALING_S_MAX} s")
                    return

    def _set_minimum(self, nodes: int) -> None:
        """librdkafka cannot name the settings of all brokers, so this sends the request itself."""
        api = _INCREMENTAL_ALTER_CONFIGS
        for _ in self.rounds(_POLL_INTERVAL_S):
            with suppress(OSError), closing(Connection(self.place.bootstrap)) as connection:
                setting = {"name": "raylog.scaling.nodes.min", "config_operation": 0, "value": str(nodes)}
                configs = (connection.part(api, 1, "AlterableConfig", **setting),)
                brokers = {"resource_type": ResourceType.BROKER.value, "resource_name": "", "configs": configs}
                resources = (connection.part(api, 1, "AlterConfigsResource", **brokers),)
                response = connection.ask(api, 1, "IncrementalAlterConfigs", resources=resources, validate_only=False)
                if not response.responses[0].error_code:
                    return


class TableUpkeep(Chore):
    """Makes the table's hourly maintenance due, as another engine could, and counts its commits and maintenances."""

    _is_prompted = False

    def run(self) -> None:
        for _ in self.rounds(_MAINTENANCE_EVERY_S):
            with suppress(NoSuchTableError, CommitFailedException, FileNotFoundError), self._table() as table:
                self.events.reach(Event.TABLE_COMMIT, table.metadata.last_sequence_number)
                if (tidied := table.properties.get(TIDIED)) != "0":
                    with table.transaction() as change:
                        change.set_properties({TIDIED: "0", SNAPSHOT_AGE: str(_SNAPSHOT_AGE_MS)})
                    self.events.add(Event.TABLE_MAINTENANCE, bool(tidied and self._is_prompted))
                    self._is_prompted = True

    def check_rows(self, rows: int) -> None:
        """Check that the table gets each of the numbers below ``rows`` once."""

        def has_each_once() -> bool:
            with suppress(NoSuchTableError, FileNotFoundError), self._table() as table:
                return sorted(table.scan(selected_fields=("id",)).to_arrow()["id"].to_pylist()) == list(range(rows))
            return False

        try:
            assert_eventually(has_each_once, f"the table has each of its {rows} records once")
        except AssertionError as error:
            self.journal.oddity(f"wrong records: {error}")

    @contextmanager
    def _table(self) -> Iterator[Table]:
        catalog, namespace = open_catalog(str(self.cluster.bucket), {})
        with closing(catalog):
            yield catalog.load_table((*namespace, TABLE))
