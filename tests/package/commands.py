"""One use of every command. ``raylog`` is a ``Terminal`` whose default bootstrap server is the cluster under test."""

import json
import re
from urllib.request import urlopen

from confluent_kafka import Producer

from raylog.lab.ports import free_port
from tests.harness.aws_account import account_on_loopback
from tests.harness.load import until

SMALL = "--leaders 1 --gateways 1 --spares 0 --metrics ''"
_CONFIG = """
leaders = 2
spares = 0
[broker]
"allow.everyone.if.no.acl.found" = "true"
"super.users" = "User:ANONYMOUS"
"""
_EXPERIMENT = """
title: Short
seconds: 3
cluster: {nodes: 1}
topics: [{name: orders, partitions: 1, wal: file}]
load: [{topic: orders, shape: steady, rate: 20, record_bytes: 100, members: 1}]
"""


def use_every_command(raylog, address, source, registry):
    """Start a cluster at ``address``, and use it. ``source`` is another cluster, and ``registry`` a schema registry."""
    port, metrics = free_port(), f"127.0.0.1:{free_port()}"
    ray = f"--address 127.0.0.1:{port}"
    raylog(
        f"ray start --head --port={port} --node-ip-address=127.0.0.1 --include-dashboard=false --num-cpus=1 "
        "--object-store-memory=80000000 --labels=raylog.io/node=a",
        "Ray runtime started",
    )
    (raylog.folder / "raylog.toml").write_text(_CONFIG)
    raylog(f"start {ray} --config raylog.toml --store bucket --listen {address} --metrics {metrics}", "serves Kafka")
    raylog("branch history bucket --keep 7d", "You can branch")
    _topics(raylog)
    _groups(raylog)
    _access(raylog)
    _transactions(raylog, address)
    _schemas(raylog, f"--registry {registry}")
    _links(raylog, source)
    raylog(f"topics create facts --config raylog.table=iceberg --bootstrap-server {source}", "facts")
    raylog(f"topics retry-rejected facts --bootstrap-server {source}", "starts the retry")
    _operations(raylog, ray, f"--metrics http://{metrics}/metrics")
    _console(raylog)
    _buckets(raylog)
    raylog(f"stop {ray}", "stopped")
    raylog(f"store adopt-wal --store bucket --wal file://{raylog.folder}/bucket-wal --yes", "belongs to bucket")
    _standby(raylog, address)
    _lab(raylog)
    write_cluster_files(raylog)


def _topics(raylog):
    raylog("topics create orders old --partitions 1", "orders")
    raylog("topics partitions orders --count 2", "2")
    raylog("topics configs orders --set retention.ms=86400000", "86400000")
    raylog("produce orders --partition 0", "2 records", stdin="first\nsecond\n")
    raylog("consume orders --group billing --from-beginning --max 2", "first\nsecond")
    raylog("topics describe orders", "retention.ms")
    raylog("lab record recorded.csv --duration 4s --interval 2s", "Nothing was produced")
    raylog("topics empty old --yes", "Emptied")
    raylog("topics delete old --yes", "old")
    raylog("topics restore old --as restored", "restored")
    raylog("topics list", "restored")


def _groups(raylog):
    raylog("groups list", "billing")
    raylog("groups describe billing", "orders")
    raylog("groups reset-offsets billing --topic orders --to earliest", "orders")
    raylog("groups redrive billing --from restored", "no pending dead letters")
    raylog("groups delete billing --yes", "billing")
    raylog("groups configs workers --set share.auto.offset.reset=earliest", "earliest")


def _access(raylog):
    raylog("quotas set --client-id etl --produce 10MiB", "etl")
    raylog("quotas list", "etl")
    raylog("users set etl", "etl", stdin="a-password\n")
    raylog("users list", "etl")
    raylog("acls allow etl --produce orders", "etl")
    raylog("acls list", "orders")
    raylog("acls remove etl", "etl")
    raylog("users delete etl --yes", "etl")


def _transactions(raylog, address):
    producer = Producer({"bootstrap.servers": address, "transactional.id": "etl-1"})
    producer.init_transactions(60)
    producer.begin_transaction()
    producer.produce("orders", b"aborted")
    assert producer.flush(60) == 0
    raylog("transactions list --open", "etl-1")
    raylog("transactions abort etl-1", "etl-1")


def _schemas(raylog, registry):
    (raylog.folder / "order.avsc").write_text('{"type": "record", "name": "Order", "fields": []}')
    raylog(f"schemas register orders-value order.avsc {registry}", "orders-value")
    raylog(f"schemas check orders-value order.avsc {registry}", "is compatible")
    raylog(f"schemas list {registry}", "orders-value")
    raylog(f"schemas show orders-value {registry}", "Order")


def _links(raylog, source):
    raylog(f"topics create payments --partitions 1 --bootstrap-server {source}", "payments")
    raylog(f"link create legacy --from {source} --topics payments", "legacy")
    raylog("link alter legacy --rate 10MiB", "legacy")
    raylog("link status legacy", "legacy")
    raylog("link promote legacy --when-ready --keep-source --yes", "payments")
    until(lambda: "wait a moment" not in raylog.run("link return legacy --dry-run")[1], "the lag is known", looks=60)
    raylog("link return legacy", "payments")
    raylog("link delete legacy --delete-topics --yes", "legacy")


def _operations(raylog, ray, metrics):
    raylog("status", "orders")
    raylog(f"status {ray}", "serves")
    raylog("move orders:0 --to 1", "orders")
    raylog("balance", "leader")
    raylog(f"drain a --undo {ray}", "back in service")
    exit_code, report = raylog.run(f"doctor --seconds 1 {metrics} --json")
    faults = {finding["check"] for finding in json.loads(report)["findings"] if finding["severity"] == "fault"}
    assert exit_code == bool(faults) and faults <= {"busy-processes"}, report  # the machine may be short of CPU
    raylog(f"cost show --seconds 1 {metrics}", r"\$")
    raylog("cost estimate --write 300MiB/s", r"\$")


def _console(raylog):
    with raylog.running(f"console --listen 127.0.0.1:{free_port()}", r"console +(http\S+) ") as url:
        with urlopen(url[1], timeout=60) as page:
            script = re.search(r'type="module" src="(.+?)"', page.read().decode())[1]
        with urlopen(url[1] + script, timeout=60) as file:
            assert file.headers["Content-Type"].startswith("text/javascript")


def _buckets(raylog):
    raylog("store check --store bucket --verify", "nothing is missing")
    raylog("export --topics orders --to kafka-logs", "kafka-logs")
    raylog("branch create bucket trial", "trial")
    raylog("branch list bucket", "trial")
    raylog("branch attach trial bucket", "trial")
    raylog("branch delete trial --yes", "trial")
    raylog("branch create bucket fork", "fork")
    raylog("branch detach fork", "fork")
    raylog("store copy --from bucket --to backup --verify", "nothing is missing")


def _standby(raylog, address):
    with raylog.running(f"serve --store standby --follow fork --listen {address} --console '' {SMALL}", "serves Kafka"):
        raylog("standby status", "fork")
        raylog("standby promote standby", "takes writes")
        raylog("consume orders --partition 0 --from-beginning --max 2", "first\nsecond")


def _lab(raylog):
    (raylog.folder / "short.yaml").write_text(_EXPERIMENT)
    raylog("lab list", "kill-a-node")
    raylog("lab show kill-a-node", "events:")
    raylog("lab run short.yaml", "Report: short.html")
    raylog("lab simulate short.yaml", "Report: short-simulated.html")
    raylog("lab sweep short.yaml --seeds 1", "Report: short-sweep.html")
    raylog("lab compare short.html short.html", "A to B")


def write_cluster_files(raylog):
    """Each stack needs another of the example files that the wheel contains."""
    with account_on_loopback() as account, raylog.setting(**account.environment):
        for name, file_system in (("plain", "none"), ("files", "openzfs")):
            account.create_stack(name, FileSystem=file_system)
            raylog(f"cluster-file {name}", f"Wrote {name}.yaml")
