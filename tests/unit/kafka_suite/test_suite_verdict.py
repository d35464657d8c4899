"""A run of Kafka's tests fails unless the committed lists explain each of its results."""

import pytest

from tests.kafka_suite.lists import Kind, Reason, SuiteClass
from tests.kafka_suite.report import table, with_table
from tests.kafka_suite.results import Plan, Result, RunFolder, Status
from tests.kafka_suite.verdict import judge

CLASS = SuiteClass(java_name="org.apache.kafka.clients.ATest", tests=2, expected_s=1)
OTHER, TEST = "clients.ATest.other", "clients.ATest.test#2"
FINISHED = Result(Status.FINISHED, CLASS.name)
PASS, FAIL, NOT_APPLICABLE, SKIP = Status.PASSED, Status.FAILED, Status.NOT_APPLICABLE, Status.SKIPPED


def verdict(*attempts, listed=None, selected=None, of_class=(FINISHED,), on_kafka=False):
    """Judge a run in which OTHER passes, and TEST has these results."""
    results = [Result(PASS, OTHER), *(Result(status, TEST, detail="why") for status in attempts), *of_class]
    plan = Plan(selection={CLASS.name: selected}, on_kafka=on_kafka)
    return judge(plan, results, [CLASS], {TEST: Reason(listed, "Because.")} if listed else {})


def test_a_run_in_which_all_pass_has_nothing_to_report():
    found = verdict(PASS)
    assert (found.problems, found.remarks, found.retries, found.counts("clients")) == ([], [], [], {"pass": 2})


@pytest.mark.parametrize("status", [FAIL, NOT_APPLICABLE])
def test_an_unlisted_test_gets_two_attempts(status):
    once, twice, recovered = verdict(status), verdict(status, status), verdict(status, PASS)
    assert (once.retries, twice.retries, recovered.retries) == ([TEST], [], [])
    assert TEST in once.problems[0] and TEST in twice.problems[0] and twice.outcomes[TEST] == "unexplained"
    assert not recovered.problems and "second attempt" in recovered.remarks[0]


@pytest.mark.parametrize("status", [FAIL, NOT_APPLICABLE])
@pytest.mark.parametrize("kind", [Kind.DIFFERENCE, Kind.NOT_APPLICABLE])
def test_the_list_decides_how_a_failure_counts_and_saves_the_retry(status, kind):
    found = verdict(status, listed=kind)
    assert (found.problems, found.retries, found.outcomes[TEST]) == ([], [], kind.value)


def test_a_listed_test_that_passes_is_reported():
    found = verdict(PASS, listed=Kind.DIFFERENCE)
    assert not found.problems and found.remarks == [f"{TEST} passes, but is listed: Because."]


def test_an_unreliable_test_never_counts_as_passed():
    assert verdict(PASS, listed=Kind.UNRELIABLE).counts() == {"pass": 1, "unreliable": 1}


@pytest.mark.parametrize("attempts", [(), (SKIP,)])
@pytest.mark.parametrize("selected", [None, [OTHER, TEST]])
@pytest.mark.parametrize("listed", [None, Kind.DIFFERENCE])
def test_a_test_that_does_not_run_fails_the_run(attempts, selected, listed):
    assert verdict(*attempts, selected=selected, listed=listed).problems


def test_a_skipped_retry_does_not_hide_a_failure():
    assert verdict(FAIL, SKIP).problems == [f"{TEST} fails: why"]


def test_a_selected_method_needs_a_result():
    assert not verdict(selected=[f"{OTHER}#*"]).problems
    assert verdict(selected=[f"{OTHER}#*", "clients.ATest.gone#*"]).problems == ["clients.ATest.gone did not run."]


@pytest.mark.parametrize("on_kafka", [False, True])
def test_only_the_control_may_have_more_tests_than_listed(on_kafka):
    found = verdict(PASS, of_class=(Result(PASS, "clients.ATest.new"), FINISHED), on_kafka=on_kafka)
    assert bool(found.problems) != on_kafka


def test_an_interrupted_class_fails_the_run():
    assert verdict(PASS, of_class=()).problems == ["clients.ATest has not finished."]


def test_a_class_whose_set_up_or_tear_down_fails_gets_two_attempts():
    broken = (Result(FAIL, CLASS.name), FINISHED)
    once, twice = verdict(PASS, of_class=broken), verdict(PASS, of_class=broken * 2)
    assert once.problems and twice.problems and (once.retries, twice.retries) == ([CLASS.name], [])
    recovered = verdict(PASS, of_class=(*broken, FINISHED))
    assert recovered.remarks and not recovered.problems


def test_a_run_without_tests_fails():
    assert judge(Plan(selection={}), [], [CLASS], {}).problems


def test_the_table_counts_by_module_and_replaces_the_previous_one():
    found = verdict(FAIL, listed=Kind.DIFFERENCE)
    found.outcomes["kafka.api.BTest.test"] = Kind.NOT_APPLICABLE.value
    assert table(found).splitlines() == [
        "| module | apply | pass | difference | not applicable |",
        "| --- | ---: | ---: | ---: | ---: |",
        "| clients | 2 | 1 | 1 | 0 |",
        "| core and server | 0 | 0 | 0 | 1 |",
        "| all | 2 | 1 | 1 | 1 |",
    ]
    page = "before <!-- kafka-suite-file:begin -->{}<!-- kafka-suite-file:end --> after"
    assert with_table(page.format("old"), "file", found) == page.format(f"\n\n{table(found)}\n\n")


def test_a_folder_returns_its_plan_and_results(tmp_path):
    folder, plan = RunFolder(tmp_path / "run"), Plan(selection={CLASS.name: [TEST]}, wal="object")
    folder.create(plan)
    folder.add(Result(FAIL, TEST, 1.5, "two\nlines"))
    folder.add(FINISHED)
    assert (folder.plan(), folder.results()) == (plan, [Result(FAIL, TEST, 1.5, "two lines"), FINISHED])
