"""``make picture``: take the README's screenshot of the console's overview page for a cluster under load.

Clients produce to and consume from a shop's topics for a few minutes, at varying rates, while a browser shows the page.
"""

import asyncio
import math
import multiprocessing
import random
import socket
import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from io import BytesIO
from multiprocessing.synchronize import Event
from pathlib import Path
from typing import Annotated, NamedTuple

import typer
from confluent_kafka import Consumer, Producer
from confluent_kafka.admin import AdminClient, NewTopic
from PIL import Image
from prometheus_client import CollectorRegistry, start_http_server

from raylog.lab.command import RAYLOG
from raylog.lab.ports import free_port
from raylog.storage.stores.metered_store import StoreMetrics
from tests.browser.chromium import started
from tests.harness.cluster import InProcessCluster, running

PICTURE = Path(__file__).parents[2] / "docs" / "images" / "console.png"
SIZE = (1280, 916)
ZONES = ("eu-1a", "eu-1b", "eu-1c")
MACHINE = "r6i.xlarge"
MEMORY = Path("/dev/shm")
"""Keeps the load on this machine's disk from affecting the screenshot."""
STEP_S = 0.05
SETTLED_S = 60
"""By this time, all groups have their assignments and the charts show a steady state."""


class Topic(NamedTuple):
    name: str
    partitions: int
    records_per_s: float
    record_bytes: int
    period_s: float
    groups: tuple[str, ...]


TOPICS = (
    Topic("page-views", 12, 300, 7000, 97, ("recommendations", "reports")),
    Topic("orders", 12, 100, 9000, 61, ("billing", "shipping")),
    Topic("payments", 6, 60, 4000, 143, ("billing",)),
    Topic("inventory", 6, 80, 3000, 71, ("search",)),
    Topic("shipments", 3, 30, 3000, 83, ("notifications",)),
)


def write(bootstrap: str, stop: Event) -> None:
    producer = Producer({"bootstrap.servers": bootstrap, "linger.ms": 5})
    numbers = random.Random(7)
    body = numbers.randbytes(1 << 16)
    due = dict.fromkeys(TOPICS, 0.0)
    second = 0.0
    while not stop.wait(STEP_S):
        second += STEP_S
        for topic in TOPICS:
            wave = 1 + 0.5 * math.sin(2 * math.pi * second / topic.period_s) + numbers.gauss(0, 0.1)
            due[topic] += max(0.0, wave) * topic.records_per_s * STEP_S
            for _ in range(int(due[topic])):
                begin = numbers.randrange(len(body) - topic.record_bytes)
                producer.produce(topic.name, body[begin : begin + topic.record_bytes])
            due[topic] %= 1
        producer.poll(0)
    producer.flush(30)


def read(bootstrap: str, stop: Event) -> None:
    consumers = []
    for group in sorted({group for topic in TOPICS for group in topic.groups}):
        consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": group, "auto.offset.reset": "earliest"})
        consumer.subscribe([topic.name for topic in TOPICS if group in topic.groups])
        consumers.append(consumer)
    while not stop.is_set():
        for consumer in consumers:
            consumer.consume(1000, 0.02)
    for consumer in consumers:
        consumer.close()


@contextmanager
def load(bootstrap: str) -> Iterator[None]:
    """Run the clients in separate processes, so that clients and servers do not block each other."""
    processes = multiprocessing.get_context("spawn")
    stop = processes.Event()
    clients = [processes.Process(target=work, args=(bootstrap, stop)) for work in (write, read)]
    for client in clients:
        client.start()
    written = Consumer({"bootstrap.servers": bootstrap, "group.id": "first", "auto.offset.reset": "earliest"})
    written.subscribe([topic.name for topic in TOPICS])
    while written.poll(1) is None:
        pass
    written.close()
    try:
        yield
    finally:
        stop.set()
        for client in clients:
            client.join()


def node_metrics(cluster: InProcessCluster, store: CollectorRegistry) -> Iterator[str]:
    """Yield a metrics URL for each node, as on real brokers. The first reports the bucket requests of all nodes."""
    for number, gateway in enumerate(cluster.gateway_registries):
        node = CollectorRegistry()
        node.register(gateway)
        if number:
            StoreMetrics(node).requests.labels("get", "ok")
        else:
            node.register(store)
        server, _ = start_http_server(0, "127.0.0.1", node)
        yield f"http://127.0.0.1:{server.server_port}/metrics"


@contextmanager
def running_console(bootstrap: str, metrics: list[str]) -> Iterator[str]:
    """Run the console in a separate process."""
    port = free_port()
    named = [word for address in metrics for word in ("--metrics", address)]
    process = subprocess.Popen([*RAYLOG, "console", "-b", bootstrap, "--listen", f"127.0.0.1:{port}", *named])
    try:
        while not is_open(port):
            time.sleep(STEP_S)
        yield f"http://127.0.0.1:{port}"
    finally:
        process.terminate()
        process.wait()


def is_open(port: int) -> bool:
    with socket.socket() as tried:
        return tried.connect_ex(("127.0.0.1", port)) == 0


async def take(console: str, folder: Path, seconds: float) -> bytes:
    async with started(folder) as browser:
        page = await browser.open(console, size=SIZE, scale=2)
        await page.wait_for("document.querySelector('main h1')")
        await page.run(f"localStorage.setItem('machine', '{MACHINE}')")
        await asyncio.sleep(seconds)
        await page.wait_for("!/Loading…|Checking…/.test(document.body.textContent)")
        assert page.errors == []
        return await page.picture(is_whole=False)


def picture(
    seconds: Annotated[float, typer.Option(help="How long the load runs. The charts show 5 min.")] = 310,
) -> None:
    """Take a new screenshot."""
    with tempfile.TemporaryDirectory(dir=MEMORY if MEMORY.exists() else None) as name, ExitStack() as stack:
        folder, store = Path(name), CollectorRegistry()
        wal = {"file": f"file://{folder / 'wal'}?capacity=1GiB&flush_interval_ms=60000"}
        cluster = stack.enter_context(running(folder, wal=wal, zones=ZONES, leaders_per_class=3, registry=store))
        admin = AdminClient({"bootstrap.servers": cluster.bootstrap, "log_level": 0})
        for made in admin.create_topics([NewTopic(topic.name, topic.partitions) for topic in TOPICS]).values():
            made.result()
        stack.enter_context(load(cluster.bootstrap))
        time.sleep(SETTLED_S)
        metrics = list(node_metrics(cluster, store))
        console = stack.enter_context(running_console(cluster.bootstrap, metrics))
        taken = asyncio.run(take(console, folder / "browser", seconds))
    save(taken, PICTURE)


def save(png: bytes, path: Path) -> None:
    """Write a screenshot with a palette, which makes it much smaller."""
    image = Image.open(BytesIO(png)).convert("RGB")
    image.quantize(method=Image.Quantize.MAXCOVERAGE, dither=Image.Dither.NONE).save(path, optimize=True)
    typer.echo(f"{path}: {path.stat().st_size / 1000:.0f} kB")


if __name__ == "__main__":
    typer.run(picture)
