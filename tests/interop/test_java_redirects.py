"""Java producers follow their partitions to other brokers, and leave busy gateways, without harm to their records."""

import pytest

from tests.harness.redirects import Program, check_moves, check_shedding


@pytest.mark.parametrize("wal", ["file", "object"])
@pytest.mark.parametrize("check", [check_moves, check_shedding])
def test_reports_and_order_agree_with_the_log(java_command, tmp_path, check, wal):
    command = [*java_command, "NumberedProducer"]
    programs = {
        "default": Program(command),
        "transactions": Program(command, {"transactional.id": "numbers"}),
        "five-in-flight-no-retries": Program(command, {"enable.idempotence": False, "retries": 0}),
        "no-acks": Program(command, {"acks": "0"}, follows=False, is_shed=False),
    }
    check(tmp_path, wal, programs)
