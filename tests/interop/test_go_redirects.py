"""franz-go follows its partitions to other brokers, and leaves busy gateways, without harm to its records."""

import pytest

from tests.harness.redirects import Program, check_moves, check_shedding
from tests.interop import builds


@pytest.mark.parametrize("wal", ["file", "object"])
@pytest.mark.parametrize("check", [check_moves, check_shedding])
def test_reports_and_order_agree_with_the_log(tmp_path, check, wal):
    command = [builds.go_program("numbered")]
    no_retries = Program(command, {"withoutIdempotence": True}, follows=False, is_shed=False)
    check(tmp_path, wal, {"default": Program(command), "no-retries": no_retries})
