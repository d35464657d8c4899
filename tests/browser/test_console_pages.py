"""Every page of the console, light and dark, on a desk and on a phone, with names and records that would be scripts."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition

from raylog.model.limits import Limits
from raylog.model.limits.controller import BalanceLimits
from raylog.protocol.batches.dead_letters import DeadLetter, letter_record
from raylog.protocol.batches.records import Record
from tests.browser.chromium import DESKTOP, PHONE, Page, started
from tests.harness.cluster import running
from tests.harness.console import Browser, running_console, sign_of_branch

HOSTILE = "<img src=x onerror=alert(1)><script>alert(2)</script>"

NAMELESS = """[...document.querySelectorAll("button, a, input, select, textarea, svg[tabindex]")].filter((one) => !(
  one.textContent.trim() || one.getAttribute("aria-label") || one.title || one.labels?.[0]?.textContent.trim()
)).map((one) => one.outerHTML)"""
"""What a screen reader would have no name for."""


@pytest.fixture(scope="module")
def address(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    folder = tmp_path_factory.mktemp("cluster")
    with (
        running(folder, zones=["a", "b"]) as cluster,
        running_console(cluster.bootstrap, store=cluster.store_url) as console,
    ):
        browser = Browser(console)
        browser.session()
        browser.ask("POST", "/topics", {"name": "a.very-long_name" + 180 * "x", "partitions": 1})
        browser.ask("POST", "/topics", {"name": "orders", "partitions": 12, "settings": {"cleanup.policy": "compact"}})
        producer = Producer({"bootstrap.servers": cluster.bootstrap})
        for number in range(200):
            producer.produce(
                "orders",
                f'{{"id": {number}, "text": "{HOSTILE}"}}',
                key=f"{HOSTILE}{number}",
                headers={HOSTILE: HOSTILE},
            )
        letter = DeadLetter(
            topic=HOSTILE,
            partition=0,
            offset=7,
            group_id="workers",
            deliveries=5,
            reason=HOSTILE,
            record=Record(value=b"x"),
        )
        producer.produce("letters", headers=list(letter_record(letter, now_ms=7).headers))
        assert producer.flush(30) == 0
        reader = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": "workers"})
        reader.commit(offsets=[TopicPartition("orders", 0, 2)], asynchronous=False)
        reader.close()
        sign_of_branch(folder / "bucket", f"s3://sandbox/{HOSTILE}{100 * 'x'}", age_s=30 * 86_400)
        sign_of_branch(folder / "bucket", "s3://sandbox/try-1", age_s=7200)
        yield console


def addresses(console: str) -> list[str]:
    pages = Browser(console).session()["pages"]
    return [
        *(f"/{page['name']}" for page in pages),
        "/topics/orders",
        "/records/orders",
        "/groups/workers",
        "/groups/workers/letters?from=letters",
    ]


async def test_all_pages(address: str, tmp_path: Path, request: pytest.FixtureRequest) -> None:
    folder = request.config.getoption("--screenshots")
    async with started(tmp_path / "browser") as browser:
        for path in addresses(address):
            for size, is_dark in ((DESKTOP, False), (DESKTOP, True), (PHONE, False)):
                page = await browser.open(f"{address}{path}", size=size, is_dark=is_dark)
                await page.wait_for(
                    "document.querySelector('main h1') && !/Loading…|Checking…/.test(document.body.textContent)"
                )
                if folder:
                    folder.mkdir(parents=True, exist_ok=True)
                    kind = "phone" if size is PHONE else "dark" if is_dark else "light"
                    await page.screenshot(folder / f"{path.strip('/').replace('/', '-')}-{kind}.png")
                assert page.errors == []
                assert await page.run("document.querySelector('.trouble:not([hidden])')?.textContent") is None
                assert await page.run("document.querySelectorAll('main img, main script').length") == 0
                assert await page.run("document.documentElement.scrollWidth - innerWidth") <= 0, f"{path} is too wide"
                assert await page.run(NAMELESS) == []
                await page.close()


async def test_a_topic_shows_its_default_retention_cleanup_policy_and_wal_class(address: str, tmp_path: Path) -> None:
    values = """Object.fromEntries([...document.querySelectorAll(".whole tbody tr")].map(
      (row) => [row.querySelector("code")?.textContent, row.cells[1]?.querySelector("code")?.textContent]))"""
    async with started(tmp_path / "browser") as browser:
        page = await browser.open(f"{address}/topics/letters")
        await page.wait_for(f"![undefined, '(empty)'].includes({values}['raylog.wal'])")
        assert await page.run(values) == {
            "cleanup.policy": "delete",
            "raylog.wal": "file",
            "retention.bytes": "-1",
            "retention.ms": "604800000",
        }
        assert "retention 7 d" in await page.run("document.querySelector('main').textContent")
        assert page.errors == []


async def test_a_search_and_a_new_record(address: str, tmp_path: Path) -> None:
    async with started(tmp_path / "browser") as browser:
        page = await browser.open(f"{address}/records/orders")
        await page.wait_for("document.querySelectorAll('.record').length === 50")
        await page.type("input[type=search]", '"id": 17,')
        await page.wait_for("document.querySelectorAll('.record').length === 1")
        await page.run("document.querySelector('.record summary').click()")
        await page.wait_for("document.querySelector('.record pre')")
        assert HOSTILE in await page.run("document.querySelector('.record pre').textContent")
        await _press(page, "Produce a record")
        await page.wait_for("document.querySelector('dialog')")
        await page.type("dialog input", "new")
        await page.type("dialog textarea", "from the page")
        await page.run("document.querySelector('dialog form').requestSubmit()")
        await page.wait_for("document.querySelector('.note')?.textContent.includes('Written to partition')")
        await page.type("input[type=search]", "from the page")
        await page.wait_for("document.querySelector('.value-text')?.textContent === 'from the page'")
        assert page.errors == []


async def test_a_forgotten_branch_is_marked_and_its_name_stays_text(address: str, tmp_path: Path) -> None:
    async with started(tmp_path / "browser") as browser:
        page = await browser.open(f"{address}/branches")
        await page.wait_for("document.querySelector('tbody')?.textContent.includes('$0.00')")
        old, commands, young = await page.run(
            "[...document.querySelectorAll('tbody tr')].map((row) => row.textContent)"
        )
        assert HOSTILE in old
        assert "forgotten?30 d" in old
        assert f"raylog branch delete 's3://sandbox/{HOSTILE}" in commands
        assert young.startswith("s3://sandbox/try-1 2 h")
        assert page.errors == []


@pytest.fixture
def crossing(tmp_path: Path) -> Iterator[str]:
    """The console of a cluster to which a client outside its zones has just produced."""
    with (
        running(tmp_path, zones=["a", "b"], limits=Limits(balance=BalanceLimits(report_s=4.0))) as cluster,
        running_console(cluster.bootstrap) as console,
    ):
        producer = Producer({"bootstrap.servers": cluster.bootstrap, "client.id": f"{HOSTILE},zone=lost"})
        for _ in range(200):
            producer.produce("orders", bytes(10_000))
        assert producer.flush(30) == 0
        yield console


async def test_a_client_that_crosses_zones_is_named_as_text(
    crossing: str, tmp_path: Path, request: pytest.FixtureRequest
) -> None:
    async with started(tmp_path / "browser") as browser:
        page = await browser.open(f"{crossing}/zones", size=PHONE)
        await page.wait_for("document.querySelector('tbody')?.textContent.includes('orders')")
        if folder := request.config.getoption("--screenshots"):
            await page.screenshot(folder / "zones-crossing-phone.png")
        text = await page.run("document.querySelector('tbody').textContent")
        assert HOSTILE in text
        assert "Clients use brokers outside their zone. Run a node in their zone" in text
        assert await page.run("document.documentElement.scrollWidth - innerWidth") <= 0
        assert page.errors == []


async def _press(page: Page, text: str) -> None:
    await page.run(f"[...document.querySelectorAll('button')].find((one) => one.textContent === {text!r}).click()")
