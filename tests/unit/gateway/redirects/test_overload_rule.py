"""Which connections are cut without a move."""

from math import inf

import pytest

from raylog.gateway.redirects.overload import OverloadRule


def due_s(rule, request_bytes=200, behind_s=10):
    """Read 100 requests a second, and return when a cut is first due."""
    rate = 100 * request_bytes
    return next((s for s in range(400) if rule.is_due(s, s * rate, s * 100, behind_s and behind_s * rate)), None)


@pytest.mark.parametrize(
    ("request_bytes", "behind_s", "expected"), [(200, 10, 2), (200, 1, None), (200, None, None), (8192, 10, None)]
)
def test_only_small_requests_that_are_seconds_behind_are_cut(request_bytes, behind_s, expected):
    assert due_s(OverloadRule(-inf), request_bytes, behind_s) == expected


@pytest.mark.parametrize(("largest_batch_bytes", "expected"), [(400, 2), (399, 302)])
def test_a_client_is_left_alone_if_its_last_cut_has_not_enlarged_its_batches(largest_batch_bytes, expected):
    (rule := OverloadRule(0)).largest_batch_bytes = largest_batch_bytes
    assert due_s(rule) == expected
