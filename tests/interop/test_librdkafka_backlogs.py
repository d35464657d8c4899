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
