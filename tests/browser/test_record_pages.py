"""Transaction marks, filters, producing, downloads, emptying a topic, escapes and pending dead letters."""

import asyncio
import json
import zlib
from urllib.parse import quote

import pytest
from confluent_kafka import Producer

from raylog.cli.main import run
from tests.browser.chromium import DESKTOP, PHONE, started
from tests.browser.test_console_pages import HOSTILE, NAMELESS, _press
from tests.browser.test_schema_pages import shows
from tests.harness.built_in_registry import running_registry
from tests.harness.console import Browser, running_console
from tests.harness.console_groups import share_group_with_letters
from tests.harness.load import until
from tests.harness.offset_gaps import start_at
from tests.harness.transactions import transactional

ID = 4611686018427387914
ODD, ESCAPED = "a\u202eb\x1b[31m\n", r"a\u202eb\u001b[31m\u000a"
FIELDS = [{"name": "id", "type": "long"}, {"name": "note", "type": "string"}]
TAGS = "[...document.querySelectorAll('.transaction-tag')].map((tag) => tag.textContent).join()"
PLACES = "[...document.querySelectorAll('.record .place')].map((place) => place.textContent).join()"
CHOICE = "document.querySelector('[name=partition]')"


@pytest.fixture(scope="module")
def console(tmp_path_factory):
    with (
        running_registry(tmp_path_factory.mktemp("cluster")) as registry,
        running_console(registry.cluster.bootstrap) as address,
    ):
        registry.register("orders-value", {"type": "record", "name": "Order", "fields": FIELDS})
        registry.register("proto", 'syntax = "proto3"; message A {} message B { int64 id = 1; }', schemaType="PROTOBUF")
        browser = Browser(address)
        browser.session()
        for name in ("orders", "output"):
            browser.ask("POST", "/topics", {"name": name, "partitions": 1})
        yield address, registry.cluster.bootstrap


@pytest.fixture
def check(request):
    async def check_page(page, name):
        if folder := request.config.getoption("--screenshots"):
            (folder / f"records-{name}.png").write_bytes(await page.picture(is_whole=False))
        assert await page.run("document.documentElement.scrollWidth - innerWidth") <= 0
        assert await page.run(
            "[...document.querySelectorAll('dialog')].every((it) => it.scrollWidth <= it.clientWidth)"
        )
        assert "\u202e" not in await page.run("document.title + document.body.innerText")
        assert await page.run(NAMELESS) == []
        assert [error for error in page.errors if "400 (Bad Request)" not in error] == []

    return check_page


async def submit(page):
    await page.run("document.querySelector('dialog form').requestSubmit()")


async def test_records_are_produced_with_a_schema_filtered_and_copied(console, tmp_path, check):
    value = {"id": ID, "note": ODD}
    async with started(tmp_path / "browser") as browser:
        page = await browser.open(f"{console[0]}/records/orders")
        await shows(page, ".below", "No records found.")
        await _press(page, "Produce a record")
        await shows(page, "dialog", "encoded with version 1 (Avro)")
        await page.type("dialog textarea", '{"id": "x", "note": ""}')
        await submit(page)
        await shows(page, "dialog .trouble", "the field 'id' must be a 64-bit integer.")
        await check(page, "produce")
        await page.type("dialog textarea", json.dumps(value))
        await submit(page)
        await shows(page, ".records", r'"note": "a\u202eb')

        await _press(page, "Produce a record")
        await shows(page, "dialog", "(Avro)")
        subject = "document.querySelector('[name=value-subject]')"
        await page.run(f"{subject}.value = 'proto'; {subject}.dispatchEvent(new Event('change'))")
        await shows(page, "dialog", "(Protobuf)")
        await page.run("document.querySelector('[name=value-message]').value = 'B'")
        await page.type("dialog textarea", f'{{"id": {ID + 1}}}')
        await check(page, "produce-protobuf")
        await submit(page)
        await shows(page, ".records", f'Protobuf{{"id": "{ID + 1}"}}')

        await page.type(".where input", f"value.id = {ID}")
        await page.run("document.querySelector('.where input').blur()")
        await page.wait_for(
            "[...document.querySelectorAll('.value-text .tag')].map((tag) => tag.textContent) == 'Avro'"
        )
        await page.run("document.querySelector('.record summary').click()")
        await shows(page, ".record pre", f'{{\n  "id": {ID},')
        await check(page, "filtered")
        await page.run("navigator.clipboard.writeText = (text) => { window.copied = text; }")
        await _press(page, "Copy")
        assert "\u202e" in await page.run("copied")
        assert json.loads(await page.run("copied")) == value


async def test_marks_follow_transactions_to_their_end(console, tmp_path, check):
    address, bootstrap = console
    producer = transactional(bootstrap, **{"transaction.timeout.ms": 600_000})

    def begin(value):
        producer.begin_transaction()
        producer.produce("output", value, key="key")
        assert producer.flush(30) == 0

    for value, end in (("first try", producer.abort_transaction), ("second try", producer.commit_transaction)):
        begin(value)
        end(30)
    async with started(tmp_path / "browser") as browser:
        page = await browser.open(f"{address}/records/output", size=DESKTOP)
        await page.wait_for(f"document.querySelector('.record') && {TAGS} === ',Aborted'")
        await _press(page, "Live")
        begin("in progress")
        await page.wait_for(f"{TAGS} === 'Open transaction,,Aborted'")
        await page.run("document.querySelectorAll('.record summary')[2].click()")
        await shows(page, ".record[open] pre", "first try")
        await check(page, "transactions")
        producer.abort_transaction(30)
        await page.wait_for(f"{TAGS} === 'Aborted,,Aborted'")

        page = await browser.open("about:blank", size=PHONE)
        await page.ask("Emulation.setTimezoneOverride", timezoneId="Asia/Tokyo")
        await page.ask("Page.navigate", url=f"{address}/records/output")
        await shows(page, ".records", "first try")
        await shows(page, ".record-headings", "Time (Asia/Tokyo)Partition:offsetKeyValue")
        await check(page, "phone")


@pytest.fixture
def odd_group(console):
    with share_group_with_letters(console[1], ODD, "output", "dlq.output"):
        yield


@pytest.mark.usefixtures("odd_group")
async def test_a_groups_name_is_escaped_and_its_dead_letters_are_counted(console, tmp_path, check):
    async with started(tmp_path / "browser") as browser:
        page = await browser.open(f"{console[0]}/groups")
        await shows(page, "tbody", ESCAPED)
        await page.run("document.querySelector('tbody a').click()")
        await shows(page, ".state p.bad", "3 dead letters are pending.")
        await shows(page, ".figures", "3pending dead letters")
        assert await page.run("[location.pathname, document.querySelector('h1').textContent]") == [
            f"/groups/{quote(ODD)}",
            ESCAPED,
        ]
        await check(page, "group")
        await _press(page, "Delete")
        await page.type("dialog input", ESCAPED)
        assert await page.run("document.querySelector('dialog form').checkValidity()")


@pytest.fixture
def address(cluster):
    with running_console(cluster.bootstrap) as address:
        yield address


async def test_offsets_beyond_the_precision_of_a_number_stay_exact(cluster, address, tmp_path, check):
    offset = 2**62 + 1
    assert not cluster.create_topic("old", 1, {}).error_code
    start_at(cluster, "old", offset)
    producer = transactional(cluster.bootstrap)
    producer.begin_transaction()
    producer.produce("old", b"x" * 2000 + b"the end")
    assert producer.flush(30) == 0
    async with started(tmp_path / "browser") as browser:
        page = await browser.open(f"{address}/records/old")
        await shows(page, ".records", f"0:{offset}")
        await page.run("document.querySelector('.record').open = true")
        await shows(page, ".record .body", "the end")
        producer.abort_transaction(30)
        await shows(page, ".transaction-tag", "Aborted")
        await check(page, "high-offsets")
        await shows(await browser.open(f"{address}/topics/old"), "main", f"{offset:,}")


def fill(cluster, topic, count, **settings):
    """Create a topic in which every second record has the header source=web."""
    assert not cluster.create_topic(topic, 1, settings).error_code
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "enable.idempotence": True})
    for number in range(count):
        value = json.dumps({"number": number, "text": HOSTILE * 30})
        producer.produce(topic, value, key=str(number), headers={"source": "app" if number % 2 else "web"})
    assert producer.flush(30) == 0


async def apply_filter(page, where):
    await page.type(".where input", where)
    await page.run("document.querySelector('.where input').blur()")


@pytest.mark.parametrize("size", [DESKTOP, PHONE])
async def test_a_record_goes_where_the_dialog_says(cluster, address, tmp_path, check, size):
    assert not cluster.create_topic("keys", 7, {}).error_code
    choices = [("Murmur2", 0), ("CRC32", zlib.crc32(b"ann") % 7), ("Partition 0", 0)]
    async with started(tmp_path / "browser") as browser:
        page = await browser.open(f"{address}/records/keys", size=size)
        await shows(page, ".below", "No records found.")
        for index, (text, partition) in enumerate(choices):
            await _press(page, "Produce a record")
            await shows(page, "dialog", "Partition 6")
            if index:
                await page.run(f"{CHOICE}.selectedIndex = {index}")
            assert text in await page.run(f"{CHOICE}.value")
            await page.type("dialog input", "ann")
            await page.type("dialog textarea", text)
            await check(page, f"placement-{size[0]}-{index}")
            await submit(page)
            await shows(page, ".record .value-text", text)
            assert (await page.run(PLACES)).startswith(f"{partition}:")


async def test_records_are_filtered_by_header_and_offset_and_downloaded(cluster, address, tmp_path, check):
    fill(cluster, "events", 1300)

    async def download(name, limit):
        folder = tmp_path / name
        await browser.ask("Browser.setDownloadBehavior", behavior="allow", downloadPath=str(folder))
        await _press(page, "Download results")
        await page.type("dialog input", str(limit))
        await check(page, "download")
        await submit(page)
        path = folder / "events.jsonl"
        text = await asyncio.to_thread(until, lambda: path.exists() and path.read_text(), "the download")
        return [json.loads(line) for line in text.splitlines()]

    async with started(tmp_path / "browser") as browser:
        page = await browser.open(f"{address}/records/events")
        await shows(page, ".records", "0:1299")
        await apply_filter(page, ".offset = 5")
        await page.wait_for(f"{PLACES} === '0:5'")
        await apply_filter(page, ".headers.source = web and .offset < 5")
        await page.wait_for(f"{PLACES} === '0:4,0:2,0:0'")
        await check(page, "header-filter")

        await apply_filter(page, ".headers.source = web")
        lines = await download("all", 10_000)
        assert [json.loads(line["value"]) for line in lines] == [
            {"number": number, "text": HOSTILE * 30} for number in range(1298, -1, -2)
        ]
        await shows(page, "body", "Downloaded 650 records")
        assert await download("some", 510) == lines[:510]
        await shows(page, "main", "Downloaded 510 records, which is the maximum. More may match.")

        for where, message in ((".headers.source = none", "nothing to download"), (".offset =", "filter is invalid")):
            await apply_filter(page, where)
            await _press(page, "Download results")
            await submit(page)
            await shows(page, "dialog .trouble", message)
            await _press(page, "Cancel")
            await page.wait_for("!document.querySelector('dialog')")


async def test_a_topic_is_emptied_only_after_its_name_is_typed(cluster, address, tmp_path, check):
    fill(cluster, "events", 3)
    fill(cluster, "state", 3, **{"cleanup.policy": "compact"})

    async def begin(topic):
        page = await browser.open(f"{address}/topics/{topic}")
        await shows(page, ".figures", "3records")
        await _press(page, "Empty")
        assert "source cluster" not in await page.run("document.querySelector('dialog').textContent")
        await page.type("dialog input", "other")
        assert not await page.run("document.querySelector('dialog form').checkValidity()")
        await page.type("dialog input", topic)
        await submit(page)
        return page

    async with started(tmp_path / "browser") as browser:
        page = await begin("state")
        await shows(page, "dialog .trouble", "cannot be emptied, because it is compacted")
        await check(page, "empty-compacted")
        page = await begin("events")
        await shows(page, ".note", "Emptied topic events")
        await shows(page, ".figures", "0records")
        await check(page, "emptied")
        await shows(await browser.open(f"{address}/records/events"), ".below", "No records found.")


async def test_emptying_a_linked_topic_warns_about_its_source(cluster, address, make_cluster, tmp_path):
    source = make_cluster(tmp_path / "source", seed=2)
    fill(source, "events", 3)
    words = ["link", "create", "old", "--from", source.bootstrap, "--topics", "events", "-b", cluster.bootstrap]
    assert await asyncio.to_thread(run, words) == 0
    async with started(tmp_path / "browser") as browser:
        page = await browser.open(f"{address}/topics/events")
        await shows(page, ".figures", "3records")
        await _press(page, "Empty")
        await shows(page, "dialog", "also deleted in its source cluster")


ROWS = "document.querySelectorAll('.record')"


async def test_live_records_leave_no_gap(cluster, address, tmp_path):
    fill(cluster, "events", 5)
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "enable.idempotence": True, "linger.ms": 5000})

    def places(end, begin=0):
        return ",".join(f"0:{offset}" for offset in reversed(range(begin, end)))

    async with started(tmp_path / "browser") as browser:
        page = await browser.open(f"{address}/records/events")
        await shows(page, ".records", "0:4")
        await _press(page, "Live")
        for count, end in ((395, 400), (700, 1100), (3, 1103)):
            for _ in range(count):
                producer.produce("events", b"x")
            assert producer.flush(30) == 0
            await shows(page, ".record", f"0:{end - 1}")
            begin = max(0, end - 500)
            assert await page.run(PLACES) == places(end, begin)
            if begin:
                await _press(page, "Older records")
                await page.wait_for(f"{ROWS}.length === 550")
                assert await page.run(PLACES) == places(end, begin - 50)
        assert page.errors == []


async def test_the_list_starts_at_the_typed_offset(cluster, address, tmp_path):
    fill(cluster, "events", 100)
    async with started(tmp_path / "browser") as browser:
        page = await browser.open(f"{address}/records/events?partition=0")
        await shows(page, ".record", "0:99")
        await page.type("[aria-label='From offset']", "12")
        await page.press_keys(["Tab"])
        await page.wait_for(f"{PLACES}.startsWith('0:12,0:13,')")
        await shows(page, ".segments [aria-pressed=true]", "Oldest")
        await shows(await browser.open(f"{address}/records/events?partition=0&offset=34"), ".record .place", "0:34")


async def test_typed_headers_are_all_stored_and_shown(cluster, address, tmp_path):
    assert not cluster.create_topic("events", 1, {}).error_code
    typed = {
        "source: web": ["source", "web"],
        "url: http://x?a=b": ["url", "http://x?a=b"],
        "ce:id=a: b": ["ce:id", "a: b"],
        "a = b": ["a", "b"],
        "c:d": ["c", "d"],
        "empty=": ["empty", ""],
    } | {f"{number}=": [str(number), ""] for number in range(54)}
    async with started(tmp_path / "browser") as browser:
        page = await browser.open(f"{address}/records/events")
        await shows(page, ".below", "No records found.")
        await _press(page, "Produce a record")
        await shows(page, "dialog", "Headers")
        await page.type("dialog textarea[placeholder]", "source web")
        await submit(page)
        await shows(page, "dialog .trouble", "needs a name and a value")
        await page.type("dialog textarea[placeholder]", "\n".join(typed))
        await submit(page)
        await shows(page, ".records", "0:0")
        await page.run("document.querySelector('.record summary').click()")
        await shows(page, ".record dl", "source")
        shown = "[...document.querySelectorAll('.record dt')].map((it) => [it.textContent, it.nextSibling.textContent])"
        assert await page.run(shown) == [["Key", "null"], *typed.values()]
