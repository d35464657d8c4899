"""The differential test's comparison, and its list of allowed differences."""

import pytest

from tests.ci.tree import ROOT
from tests.differential.differences import DIFFERENCES, Exchange
from tests.differential.messages import Api
from tests.differential.pair import mismatches


def test_the_manual_lists_exactly_the_allowed_differences():
    page = (ROOT / "docs/compatibility.md").read_text("utf-8")
    _, *items = page.split("### Differences that the differential test allows\n")[1].split("\n#")[0].split("\n- ")
    assert [" ".join(item.split()) for item in items] == [difference.says for difference in DIFFERENCES]


def test_the_order_of_records_matters_but_not_that_of_partitions():
    partitions, records = [{"index": 0}, {"index": 1}], [{"producer_id": 1}, {"producer_id": 2}]
    assert not list(mismatches({"partitions": partitions}, {"partitions": partitions[::-1]}))
    assert list(mismatches({"records": records}, {"records": records[::-1]}))


@pytest.mark.parametrize(
    ("api", "field", "kafka", "raylog"),
    [
        (Api.PRODUCE, "base_offset", 3, 4),
        (Api.PRODUCE, "error_code", "NONE", "INVALID_RECORD"),
        (Api.PRODUCE, "error_code", "INVALID_PRODUCER_EPOCH", "NONE"),
        (Api.FETCH, "records", [{"base_offset": 0}], []),
        (Api.FETCH, "last_stable_offset", 3, 9),
        (Api.FETCH, "high_watermark", 3, -1),
        (Api.OFFSET_FETCH, "committed_offset", 5000, 10),
        (Api.WRITE_TXN_MARKERS, "error_code", "TRANSACTION_COORDINATOR_FENCED", "NONE"),
    ],
)
def test_no_allowed_difference_covers_a_wrong_result(api, field, kafka, raylog):
    facts = {"start": 2, "had_removal": True, "is_retry": True, "never_had_member": True}
    exchange = Exchange(
        api=api, version=api.versions[-1], request=facts, response={field: kafka}, raylog_response={field: raylog}
    )
    (mismatch,) = mismatches({field: kafka}, {field: raylog})
    assert not any(difference.allows(exchange, mismatch) for difference in DIFFERENCES)
