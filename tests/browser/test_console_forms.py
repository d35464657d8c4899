"""The console's forms and navigation, typed key by key by an administrator and by a user whom she has created."""

import threading
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import Any

import pytest

from raylog.console.api import topics
from raylog.model.security import ListenerSecurity
from tests.browser.chromium import PATIENCE_S, Page, started
from tests.harness.cluster import running
from tests.harness.console import Browser, running_console
from tests.harness.console_schemas import logged_in

TROUBLE = "document.querySelector('.trouble:not([hidden])')"
NO_DIALOG = "!document.querySelector('dialog')"
LOADED = "!document.body.textContent.includes('Loading…')"


@pytest.fixture(scope="module")
def address(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    security = ListenerSecurity(sasl=True, plain_without_tls=True)
    with (
        running(tmp_path_factory.mktemp("c"), security=security, broker_configs={"super.users": "User:root"}) as served,
        running_console(served.bootstrap, needs_login=True, **{"security.protocol": "sasl_plaintext"}) as console,
    ):
        served.add_user("root", "root")
        yield console


@pytest.fixture
def root(address: str) -> Browser:
    return logged_in(address, "root")


@pytest.fixture
async def page(address: str, tmp_path: Path) -> AsyncIterator[Page]:
    """The administrator's overview page."""
    async with started(tmp_path / "browser") as browser:
        page = await browser.open(address)
        await log_in(page, "root")
        yield page
        assert [error for error in page.errors if not error.startswith("Failed to load resource")] == []


async def log_in(page: Page, user: str) -> None:
    await page.type("[name=user]", user)
    await page.type("[name=password]", user)
    await page.press("Log in")
    await page.wait_for_text(user, ".who")
    await page.wait_for("document.querySelector('main h1')")


async def visit(page: Page, path: str) -> None:
    await page.run("window.heading = document.querySelector('main h1')")
    await page.run(f"document.dispatchEvent(new CustomEvent('go', {{detail: {{address: '{path}'}}}}))")
    await page.wait_for("!heading.isConnected")


async def fill_in(page: Page, action: str, fields: dict[str, str]) -> None:
    """Type into the dialog's fields, which are named by the start of their labels, and submit it."""
    await page.wait_for("document.querySelector('dialog[open]')")
    for number, (label, text) in enumerate(fields.items()):
        await page.run(
            "[...document.querySelectorAll('dialog label')]"
            f".find((one) => one.textContent.startsWith({label!r})).control.dataset.field = {number}"
        )
        await page.type(f"dialog [data-field='{number}']", text)
    await page.press(action, "dialog")


async def press_in_row(page: Page, name: str, text: str) -> None:
    row = f"[...document.querySelectorAll('tr')].find((row) => row.cells[0].textContent.includes({name!r}))"
    await page.wait_for(row)
    await page.run(f"[...{row}.querySelectorAll('button')].find((one) => one.textContent === {text!r}).click()")


async def test_new_user_refuses_an_existing_name(page: Page, address: str) -> None:
    await visit(page, "/users")
    await page.press("New user")
    await fill_in(page, "Create", {"Name": "root", "Password": "other"})
    await page.wait_for_text("already exists", "dialog")
    logged_in(address, "root")


async def test_quota_dialogs_change_only_the_limits_that_were_typed(page: Page, root: Browser) -> None:
    etl = {"client-id": "etl"}
    root.ask("POST", "/quotas", {"entity": etl, "produce": "1MiB", "cpu": "50"})
    await visit(page, "/quotas")
    await page.press("New quota")
    await fill_in(page, "Save", {"Name": "etl", "Produce": "5MiB"})
    await page.wait_for_text("already exists", "dialog")
    await fill_in(page, "Save", {"Name": "etl", "Produce": "", "Consume": "2MiB"})
    await page.wait_for_text("2.00 MiB/s", "main")
    assert root.ask("GET", "/quotas") == [{"entity": etl, "produce": 1 << 20, "consume": 2 << 20, "cpu": 50}]
    await press_in_row(page, "etl", "Change")
    root.ask("POST", "/quotas", {"entity": etl, "produce": "3MiB", "mutations": "4"})
    await fill_in(page, "Save", {"CPU": ""})
    await page.wait_for(NO_DIALOG)
    assert root.ask("GET", "/quotas") == [{"entity": etl, "produce": 3 << 20, "consume": 2 << 20, "mutations": 4}]


async def test_a_granted_user_sees_her_topics_and_nothing_else_until_she_is_deleted(page: Page, root: Browser) -> None:
    for name in ("shop.orders", "payroll"):
        root.ask("POST", "/topics", {"name": name, "partitions": 1})
        root.ask("POST", f"/records/{name}", {"value": "first"})
    await visit(page, "/users")
    await page.press("New user")
    await fill_in(page, "Create", {"Name": "ann", "Password": "ann"})
    await press_in_row(page, "ann", "Grant")
    await fill_in(page, "Grant", {"Produce": "shop.*", "Consume": "shop.*"})
    await page.wait_for_text("Permissions granted")
    await page.press("Log out")
    await log_in(page, "ann")
    for path, texts in {
        "/overview": ("you need the Describe permission", "1 topic,"),
        "/topics": ("shop.orders",),
        "/records": ("shop.orders",),
        "/topics/shop.orders": ("you need the DescribeConfigs permission", "No group has committed"),
    }.items():
        await visit(page, path)
        for text in texts:
            await page.wait_for_text(text, "main")
        await page.wait_for(LOADED)
        assert not await page.run(f"{TROUBLE}?.textContent")
        shown = await page.run("document.querySelector('main').innerText")
        assert not [word for word in ("payroll", "Traffic", "$") if word in shown]
    for path in ("/users", "/quotas", "/producers", "/zones", "/branches", "/schemas", "/topics/payroll", "/groups/x"):
        await visit(page, path)
        await page.wait_for(f"{TROUBLE} && {LOADED}")
    await visit(page, "/topics")
    root.ask("DELETE", "/users/ann")
    await page.wait_for("document.querySelector('form.login')")
    assert "shop.orders" not in await page.run("document.body.textContent")


async def test_retention_is_typed_with_a_unit(page: Page, root: Browser) -> None:
    await visit(page, "/topics")
    await page.press("New topic")
    await fill_in(page, "Create", {"Name": "kept", "Retention": "3"})
    await page.wait_for_text("needs a unit", "dialog")
    await fill_in(page, "Create", {"Name": "kept", "Retention": "3d"})
    await page.wait_for_text("retention 3 d", "main")
    await press_in_row(page, "retention.ms", "Change")
    await fill_in(page, "Save", {"Value": "14d"})
    await page.wait_for_text("retention 14 d", "main")
    assert root.ask("GET", "/topics/kept")["configs"] == {"retention.ms": str(14 * 86_400_000)}


async def test_a_slow_change_cannot_be_cancelled_and_reports_its_outcome_on_the_next_page(
    page: Page, root: Browser, monkeypatch: pytest.MonkeyPatch
) -> None:
    released, empty_topic = threading.Event(), vars(topics)["empty_topic"]

    def slowly(*arguments: Any) -> Any:
        assert released.wait(PATIENCE_S)
        return empty_topic(*arguments)

    monkeypatch.setattr(topics, "empty_topic", slowly)
    root.ask("POST", "/topics", {"name": "slow", "partitions": 1})
    root.ask("POST", "/records/slow", {"value": "x"})
    await visit(page, "/topics/slow")
    await page.wait_for_text("stored", "main")
    await page.press("Empty")
    await fill_in(page, "Empty topic", {"To confirm": "slow"})
    await page.press("Cancel")
    await page.key("Escape", 27)
    await page.wait_for_text("can no longer be cancelled", "dialog[open]")
    await page.run("history.back()")
    await page.wait_for(NO_DIALOG)
    released.set()
    await page.wait_for_text("Empty topic slow: done.", ".note")
    await page.press("Dismiss")
    assert await page.run("!document.querySelector('.note')")


async def test_a_page_that_was_left_does_not_affect_the_next(page: Page) -> None:
    await visit(page, "/topics")
    await page.press("New topic")
    await page.run("history.back()")
    await page.wait_for(NO_DIALOG)
    await page.wait_for_text("Overview", "main h1")
    await visit(page, "/topics")
    # Hold the search's timer until the next page is shown.
    await page.run(
        "window.held = []; { const set = setTimeout; setTimeout = (call, ms) => ms === 250 ? -held.push(call) "
        ": set(call, ms); }"
    )
    await page.type("input[type=search]", "ord")
    await visit(page, "/groups")
    assert await page.run("held.map((call) => call()).length") == 3
    assert await page.run("location.pathname + location.search") == "/groups"
    await visit(page, "/topics/%zz")
    await page.wait_for_text("Page not found.", "main")
