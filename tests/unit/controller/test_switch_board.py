"""When the controller grants a wait, and for how long it pauses a client."""

from raylog.controller.broker_switches import SILENT_S_MAX, START_S, SwitchBoard
from raylog.model.broker_switches import SwitchReport, Wait

CLIENT = ("host", "app")
WAIT = Wait(wait_id=("new", 1), client=CLIENT, partitions=(("events", 0),))


class Cluster:
    def __init__(self, now_s=100.0):
        self.board, self.now_s, self.versions, self.lost = SwitchBoard(10, 0), now_s, {}, set()
        for name in ("old", "new") * 4:
            self.sync(name)

    def sync(self, name, number=1, **parts):
        report = SwitchReport(gateway=name, node_id=name, number=number, version=self.versions.get(name, 0), **parts)
        notice = self.board.sync(report, self.now_s, self.lost.__contains__)
        self.versions[name] = notice.version
        return notice

    def grants(self, calls=4):
        return any(self.sync("new", waits=(WAIT,)).granted for _ in range(calls))


def test_a_wait_is_granted_once_every_gateway_has_drained_it():
    cluster = Cluster()
    assert not cluster.grants()
    assert cluster.sync("old").waits == (WAIT,) and not cluster.grants()
    assert not cluster.sync("old", undrained=(WAIT.wait_id,)).waits and not cluster.grants()
    cluster.sync("old", number=0)
    assert not cluster.grants(), "a delayed report is ignored"
    cluster.sync("old")
    assert cluster.grants()


def test_the_version_of_another_controller_confirms_nothing():
    (cluster := Cluster()).grants()
    cluster.versions["old"] = 1000
    assert cluster.sync("old").waits == (WAIT,) and not cluster.grants()


def test_a_gateway_is_dropped_only_once_it_has_ignored_news():
    (cluster := Cluster()).now_s += 1000
    assert not cluster.grants()
    cluster.now_s += SILENT_S_MAX + 1
    assert not cluster.grants(calls=1), "the controller itself may have stalled"
    assert cluster.grants()


def test_a_new_controller_waits_for_unknown_gateways_but_not_for_lost_nodes():
    (cluster := Cluster(now_s=0)).lost.add("old")
    assert not cluster.grants()
    cluster.now_s = START_S
    assert cluster.grants()


def test_a_new_controller_waits_as_long_for_an_unknown_gateway_as_for_a_silent_one():
    (cluster := Cluster(now_s=0)).board = SwitchBoard(20, 0)
    cluster.now_s = SILENT_S_MAX + 0.5  # its last call has failed, so it has paused before this one
    assert not cluster.grants(calls=8)
    assert cluster.sync("old").waits == (WAIT,)


def test_a_client_is_paused_until_every_gateway_knows_that_its_cut_has_ended():
    cluster = Cluster()
    for _ in range(2):
        assert not cluster.sync("old", cuts=(CLIENT,)).announced
        assert cluster.sync("new").cutting == (CLIENT,)
    assert cluster.sync("old", cuts=(CLIENT,)).announced == {CLIENT}
    assert [bool(cluster.sync(name).paused) for name in ("old", "old", "new", "new")] == [True, True, True, False]
