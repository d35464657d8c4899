"""The console's API for schemas and decoded records."""

import json
from uuid import UUID

import pytest

from tests.harness.console import Browser, running_console, searching_the_bucket
from tests.harness.console_schemas import (
    MARKUP,
    NOTES,
    ODD_SUBJECT,
    ORDER,
    avro,
    console_with_guest,
    console_with_schemas,
    framed,
    logged_in,
)
from tests.harness.load import until

pytestmark = pytest.mark.long


@pytest.fixture(scope="module")
def console(tmp_path_factory):
    with console_with_schemas(tmp_path_factory.mktemp("cluster")) as found:
        yield found


@pytest.fixture
def browser(console):
    return Browser(console[0])


def rows(browser, **query):
    return [row for part in browser.ask("GET", "/records/orders", order="oldest", **query) for row in part["records"]]


def test_subjects_are_searched_and_paged_without_deleted_ones(browser):
    first, second = (browser.ask("GET", "/schemas", search="SENSOR", **{"from": begin}) for begin in (0, 50))
    assert (first["total"], len(first["rows"])) == (55, 50)
    assert [row["subject"] for row in first["rows"] + second["rows"]] == [f"sensor-{each:02}" for each in range(55)]
    (row,) = browser.ask("GET", "/schemas", search="<img")["rows"]
    assert row == {"subject": ODD_SUBJECT, "type": "AVRO", "version": 2, "id": 3, "compatibility": "FULL"}


def test_a_reference_leads_to_a_version_in_the_same_context(browser):
    found = browser.ask("GET", "/schemas/version", subject=ODD_SUBJECT)
    assert found["metadata"]["properties"]["owner"] == MARKUP
    (reference,) = found["references"]
    assert json.loads(browser.ask("GET", "/schemas/version", **reference)["schema"]) == ORDER


def test_any_two_versions_are_compared(browser):
    def changes(subject, base, version):
        lines = browser.ask("GET", "/schemas/diff", subject=subject, base=base, version=version)["lines"]
        return [line[0] + line[1:].strip(" ,") for line in lines if line[0] in "+-"]

    versions = browser.ask("GET", "/schemas/version", subject="orders-value")["versions"]
    assert [each["deleted"] for each in versions] == [False, True, False]
    assert changes("orders-value", 2, 3) == ['-"doc": "total"', f'+"doc": "{MARKUP}"']
    assert '-"name": "total"' in changes("orders-value", 3, 1)
    assert changes("orders-value", 1, 1) == []
    assert '-"owner": "ann"' in changes(ODD_SUBJECT, 1, 2)


def test_unknown_subjects_and_versions_are_explained(browser):
    assert "'none' not found" in browser.ask("GET", "/schemas/version", subject="none", fails=400)
    assert "Version 9 not found" in browser.ask("GET", "/schemas/diff", subject="..", base=9, fails=400)
    assert "use an integer" in browser.ask("GET", "/schemas/version", subject="..", version="x", fails=400)


def test_records_are_decoded_and_keep_their_bytes(browser):
    listed = rows(browser)
    assert [row["key"]["decoded"]["text"] for row in listed] == 10 * ['"ann"']
    assert [row["value"]["schema"]["type"] for row in listed[2:6]] == ["AVRO", "PROTOBUF", "JSON", "AVRO"]
    assert UUID(listed[5]["value"]["schema"]["id"])
    for offset, note in enumerate([*NOTES, "proto", "json\x7f", NOTES[2]]):
        whole, preview = browser.ask("GET", f"/records/orders/0/{offset}")["value"], listed[offset]["value"]["decoded"]
        assert json.loads(whole["decoded"]["text"]) == {"note": note}
        assert whole["decoded"]["text"].startswith(preview["text"])
        assert preview["is_cut"] == (len(note) > 1024)
    assert browser.ask("GET", "/records/orders/0/2")["value"]["hex"] == framed(1, avro(NOTES[2])).hex()
    assert not any("decoded" in (row["value"] or {}) or "schema_error" in row for row in listed[6:])


def test_decoded_records_are_found_through_gateways_and_in_the_bucket(console, browser):
    searches = [
        ({"text": "ann"}, [*range(10)]),
        ({"text": '"NOTE": "'}, [*range(6)]),
        ({"where": "note = proto and key = ann"}, [3]),
        ({"where": "value.note contains large", "text": "note"}, [2, 5]),
        ({"where": "value = null"}, [9]),
    ]
    expected = [rows(browser, **query) for query, _ in searches]
    assert [[row["offset"] for row in own] for own in expected] == [offsets for _, offsets in searches]
    with searching_the_bucket() as found, running_console(console[1].bootstrap, store=console[1].store_url) as address:

        def is_in_the_bucket():
            return rows(Browser(address), where="value = null") and found

        until(is_in_the_bucket, "the last record is in the bucket")
        assert [rows(Browser(address), **query) for query, _ in searches[1:3]] == expected[1:3]


def test_the_topics_subjects_are_preselected(browser):
    found = browser.ask("GET", "/records/orders/subjects")
    assert (found["key"], found["value"]) == ("orders-key", "orders-value")
    assert "sensor-54" in found["subjects"] and "sensor-55" not in found["subjects"]
    assert browser.ask("GET", "/records/other/subjects")["value"] is None


def test_without_permission_records_stay_raw(tmp_path):
    with console_with_guest(tmp_path) as address:
        assert logged_in(address, "root").ask("GET", "/schemas")["total"] == 0
        guest = logged_in(address, "guest")
        for path in ("/schemas", "/schemas/version", "/schemas/diff"):
            assert "needs READ on the topic _schemas" in guest.ask("GET", path, fails=400)
        (row,) = rows(guest)
        assert row["value"] == {"hex": "00000000010261", "size": 7, "is_cut": False}
        assert "needs READ" in row["schema_error"]
        assert guest.ask("GET", "/records/orders/0/0") == row
        (*_, last) = guest.ask("GET", "/records/orders", where="note = a")
        assert "needs READ" in last["schema_error"]
        assert "needs READ" in guest.ask("GET", "/records/orders/subjects", fails=400)
        body = {"value": {"subject": "orders-value", "json": "{}"}}
        assert "needs READ" in guest.ask("POST", "/records/orders", body, fails=400)
