"""Earlier releases of librdkafka get their backlog back, except those that hidden leaders would not pause."""

import pytest

from tests.harness.redirects import Program, python_command, three_nodes
from tests.interop.librdkafka_releases import python_with
from tests.wire.test_redirects import TWO_REQUESTS


@pytest.mark.parametrize(("release", "is_cut"), [("2.3.0", True), ("2.4.0", False), ("2.6.1", False), ("2.8.0", True)])
def test_a_refresh_during_a_backlog_keeps_the_order(tmp_path, release, is_cut):
    """The previous gateway reads four requests a second, while the producer sends seven."""
    command = *python_with(release), *python_command("librdkafka")[-2:]
    program = Program(command, {"retries": 0, "topic.metadata.refresh.interval.ms": 4000})
    with three_nodes(tmp_path, "file", limits=TWO_REQUESTS) as site:
        site.start({"orders": program}, site.cluster.bootstrap, (0, 0, 0), pause_ms=400)
        site.stray_delay_s = 0.5
        site.place((1, 1, 1))
        site.await_nodes(["orders"], (1, 1, 1))
        site.audit()
        assert bool(site.cuts()) == is_cut


@pytest.mark.parametrize(
    ("release", "settings"),
    [
        ("2.4.0", {"retries": 0}),
        ("2.6.1", {"retries": 0}),
        ("2.6.1", {"socket.timeout.ms": 5000}),
    ],
)
def test_a_backlog_that_cannot_be_cut_outlasts_a_swap(tmp_path, monkeypatch, release, settings):
    """Held batches fill both connections, and the drains take longer than the timeouts that the producer sets."""
    monkeypatch.setattr("raylog.gateway.redirects.order.DRAIN_S_MAX", 7.0)
    command = *python_with(release), *python_command("librdkafka")[-2:]
    program = Program(command, {"request.timeout.ms": 4000, "topic.metadata.refresh.interval.ms": 3000} | settings)
    with three_nodes(tmp_path, "file", limits=TWO_REQUESTS) as site:
        site.start({"orders": program}, site.cluster.bootstrap, (0, 1, 2), pause_ms=50)
        site.stray_delay_s = 0.15
        site.place((1, 0, 2))
        site.await_nodes(["orders"], (1, 0, 2))
        site.audit()
        assert not site.cuts()
