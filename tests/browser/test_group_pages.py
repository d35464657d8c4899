"""The dialog that resets a group's offsets."""

import pytest
from confluent_kafka import Producer

from tests.browser.chromium import started
from tests.browser.test_console_pages import _press
from tests.browser.test_schema_pages import shows
from tests.harness.console import Browser, running_console

FIRST_MS = 1_700_036_125_000
"""2023-11-15T08:15:25Z. The later records follow at intervals of one second."""
TIME, SHIFT = "dialog [type=datetime-local]", "dialog [type=number]"


@pytest.fixture
def address(cluster):
    """A console whose group ``late`` has consumed 20 of 40 records."""
    assert not cluster.create_topic("events", 1, {"retention.ms": "-1"}).error_code
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "enable.idempotence": True})
    for number in range(40):
        producer.produce("events", b"x", timestamp=FIRST_MS + 1000 * number)
    assert producer.flush(30) == 0
    with running_console(cluster.bootstrap) as address:
        browser = Browser(address)
        browser.session()
        browser.ask("POST", "/groups/late/offsets", {"topic": "events", "to": "20"})
        yield address


async def open_dialog(browser, address, position):
    page = await browser.open("about:blank")
    await page.ask("Emulation.setTimezoneOverride", timezoneId="UTC")
    await page.ask("Page.navigate", url=f"{address}/groups/late")
    await shows(page, ".figures", "20records behind")
    await _press(page, "Reset offsets")
    await page.press_keys(["Tab", *position, "Tab"])
    return page


async def test_a_typed_time_is_committed_and_a_blank_one_is_refused(address, tmp_path):
    async with started(tmp_path / "browser") as browser:
        page = await open_dialog(browser, address, "A")
        await page.press_keys(["Backspace"])
        await shows(page, ".preview", "Enter a complete date and time.")
        assert not await page.run("document.querySelector('dialog form').checkValidity()")
        await page.press_keys("11152023081530A")
        assert await page.run(f"document.querySelector({TIME!r}).value") == "2023-11-15T08:15:30"
        await shows(page, ".preview", "15 records will be read again.")
        await _press(page, "Reset")
        await shows(page, ".figures", "35records behind")
        assert page.errors == []


async def test_a_typed_shift_is_committed_unless_it_is_blank_or_beyond_the_end(address, tmp_path):
    async with started(tmp_path / "browser") as browser:
        page = await open_dialog(browser, address, "T")
        await page.press_keys(["Backspace"])
        await shows(page, ".preview", "Enter a whole number of records.")
        assert not await page.run("document.querySelector('dialog form').checkValidity()")
        await page.press_keys("20270108")
        await _press(page, "Reset")
        await shows(page, "dialog .trouble", "20270108 records goes beyond the end")
        await page.type(SHIFT, "-12")
        await shows(page, ".preview", "12 records will be read again.")
        await _press(page, "Reset")
        await shows(page, ".figures", "32records behind")
