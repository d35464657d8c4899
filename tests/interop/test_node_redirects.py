"""kafkajs is left alone while other clients are redirected, because its retries can lose or duplicate records."""

from pathlib import Path

import pytest

from tests.harness.redirects import Program, check_moves, check_shedding, python_command


@pytest.mark.usefixtures("node_test")
@pytest.mark.parametrize("wal", ["file", "object"])
@pytest.mark.parametrize("check", [check_moves, check_shedding])
def test_reports_and_order_agree_with_the_log(tmp_path, check, wal):
    command = ["node", str(Path(__file__).parent / "node" / "numbered_producer.js")]
    programs = {
        "default": Program(command, follows=False, is_shed=False),
        "idempotent": Program(command, {"idempotent": True}, follows=False, is_shed=False),
        "librdkafka": Program(python_command("librdkafka")),
    }
    check(tmp_path, wal, programs)
