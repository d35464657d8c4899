"""Runs every example of docs/data.md in order, on topics with keys and tombstones, and checks what they write.

python -m tests.cluster.guide_job
"""

import os
import re
import subprocess
import sys
import warnings
from functools import partial
from pathlib import Path

import raylog.data as rd
from tests.cluster.data_jobs import Topics, cluster_and_ray
from tests.harness.schema_registry import record_type

GUIDE = Path(__file__).parents[2] / "docs" / "data.md"
PAYMENT = record_type(amount="long")
PAYMENTS = [(b"ann", {"amount": 2**60 + 1}), (b"ann", None)]
TOMBSTONES = [(b"u7", None), (b"u995", None)]


def run_shell(script: str) -> None:
    script = re.sub(r"^pip install .*", "", script, flags=re.MULTILINE)
    path = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
    subprocess.run(["bash", "-e", "-o", "pipefail", "-c", script], env={**os.environ, "PATH": path}, check=True)


def run_examples(topics: Topics) -> None:
    (_, setup), *examples = re.findall(r"^```(\w+)\n(.*?)^```", GUIDE.read_text(), re.DOTALL | re.MULTILINE)
    run_shell(setup)
    topics.produce("orders", [{"key": key} for key, _ in TOMBSTONES])
    for name in "payments", "payments-archive":
        topics.kafka.create_topic(name, 1)
        topics.register(name, PAYMENT)
    topics.produce("payments", [{"key": k, "value": topics.to_avro("payments", PAYMENT, v)} for k, v in PAYMENTS])
    rd.stream, rd.map_stream = (partial(each, until_caught_up=True) for each in (rd.stream, rd.map_stream))
    warnings.filterwarnings("error", category=UserWarning, module="raylog|guide")
    names = {"__name__": "guide"}
    for language, code in examples:
        assert language in ("python", "sh")
        if language == "python":
            exec(code, names)
    check_outputs(topics)
    for language, code in examples:  # these come last, because their ACLs lock this program out
        if language == "sh":
            run_shell(code)


def check_outputs(topics: Topics) -> None:
    orders = [(b"u%d" % n, {"user": f"u{n}", "amount": f"{n}.0"}) for n in range(1, 1001)]
    scores = [(key, {**order, "is_large": float(order["amount"]) > 990}) for key, order in orders]
    # write_topic, stream and map_stream each write the scores.
    for topic, expected in ("scores", 3 * (scores + TOMBSTONES)), ("large-orders", orders[990:] + TOMBSTONES):
        assert sorted(topics.pairs(topic, len(expected), 4), key=repr) == sorted(expected, key=repr), topic
    assert [(each.key(), topics.from_avro(each)) for each in topics.records("payments-archive", 2)] == PAYMENTS


if __name__ == "__main__":
    with cluster_and_ray() as topics:
        run_examples(topics)
