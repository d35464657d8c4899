"""The console's schemas page, and decoded records."""

import json

import pytest

from tests.browser.chromium import DESKTOP, PHONE, started
from tests.browser.test_console_pages import NAMELESS, _press
from tests.harness.console_schemas import (
    MARKUP,
    NOTES,
    ODD_SUBJECT,
    avro,
    console_with_guest,
    console_with_schemas,
    framed,
)

ROWS = "document.querySelectorAll('tbody tr').length"


@pytest.fixture(scope="module")
def address(tmp_path_factory):
    with console_with_schemas(tmp_path_factory.mktemp("cluster")) as (address, _):
        yield address


@pytest.fixture
def guarded(tmp_path):
    with console_with_guest(tmp_path) as address:
        yield address


@pytest.fixture
def check(request):
    async def check_page(page, name):
        if folder := request.config.getoption("--screenshots"):
            width = await page.run("innerWidth")
            (folder / f"schemas-{name}-{width}.png").write_bytes(await page.picture(is_whole=False))
        assert await page.run("document.querySelectorAll('main img, main script').length") == 0
        assert await page.run("document.documentElement.scrollWidth - innerWidth") <= 0
        assert await page.run(NAMELESS) == page.errors == []

    return check_page


async def shows(page, selector, text):
    await page.wait_for(f"document.querySelector({selector!r})?.textContent.includes({text!r})")


async def log_in(page, user):
    await shows(page, "form", "Log in")
    for name in ("user", "password"):
        await page.type(f"input[name={name}]", user)
    await _press(page, "Log in")


async def choose(page, label, value):
    select = f"document.querySelector('select[aria-label=\"{label}\"]')"
    await page.run(f"{select}.value = {value}; {select}.dispatchEvent(new Event('change'))")


@pytest.mark.parametrize("size", [DESKTOP, PHONE])
async def test_a_subject_is_found_and_its_versions_are_compared(address, tmp_path, check, size):
    async with started(tmp_path / "browser") as browser:
        page = await browser.open(f"{address}/schemas", size=size, is_dark=size is PHONE)
        await page.wait_for(f"{ROWS} === 50")
        await check(page, "list")
        await _press(page, "Next")
        await page.wait_for(f"{ROWS} === 11")
        await page.type("input[type=search]", "onerror")
        await page.wait_for(f"{ROWS} === 1")
        await page.run("document.querySelector('tbody a').click()")
        await shows(page, "h1", ODD_SUBJECT)
        await shows(page, ".third", MARKUP)
        await choose(page, "Compare with", 1)
        await shows(page, ".diff", MARKUP)
        await check(page, "diff")
        await page.run("document.querySelector('.subject li a').click()")
        await shows(page, ".subject pre", '"name": "note"')
        await check(page, "text")
        await page.run("history.back()")
        await shows(page, ".diff", MARKUP)
        await choose(page, "Version", 1)
        await shows(page, ".subject", "No differences.")


@pytest.mark.parametrize("size", [DESKTOP, PHONE])
async def test_a_record_is_shown_and_downloaded_decoded_or_raw(address, tmp_path, check, size):
    async def download():
        await page.run("URL.createObjectURL = (blob) => { window.saved = blob; return ''; }")
        await page.run("HTMLAnchorElement.prototype.click = () => {}")
        await _press(page, "Download")
        return bytes(await page.run("saved.arrayBuffer().then((buffer) => [...new Uint8Array(buffer)])"))

    async with started(tmp_path / "browser") as browser:
        page = await browser.open(f"{address}/records/orders", size=size)
        await shows(page, ".records", f'Avro{{"note": "{MARKUP}"}}')
        await page.run("document.querySelectorAll('.record summary')[8].click()")
        await shows(page, ".record pre", 'émedium"')
        await shows(page, ".record dl", "Value schemaAvro, id 1Key schemaAvro, id 2")
        await check(page, "records")
        assert json.loads(await download()) == {"note": NOTES[1]}
        await _press(page, "Raw")
        await shows(page, ".record pre", "000000  00 00 00 00 01")
        assert await download() == framed(1, avro(NOTES[1]))


async def test_a_missing_permission_and_an_empty_registry_are_explained(guarded, tmp_path, check):
    async with started(tmp_path / "browser") as browser:
        page = await browser.open(f"{guarded}/records/orders")
        await log_in(page, "guest")
        await shows(page, ".undecoded:not([hidden])", "needs READ")
        await shows(page, ".value-text", "7 bytes")
        await shows(page, ".tools", "Partition 0")
        await check(page, "denied")
        await page.run("document.querySelector('nav a[href=\"/schemas\"]').click()")
        await shows(page, ".trouble", "needs READ")
        assert "Loading…" not in await page.run("document.body.innerText")

        await _press(page, "Log out")
        await log_in(page, "root")
        await shows(page, ".empty", "No schemas yet. Start Raylog with --registry")
