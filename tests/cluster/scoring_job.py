"""A typical Ray Data job. It scores orders in windows as they arrive, and finally scores all of them together.

python -m tests.cluster.scoring_job RAY_ADDRESS ORDERS
"""

import hashlib
import sys
from typing import Any

import ray

import raylog.data as rd

GROUP = "scorer"
WINDOW_RECORDS = 200


def score(batch: dict[str, Any]) -> dict[str, Any]:
    """Score a batch slowly, so that the test has a running worker to kill."""
    scores = [hashlib.pbkdf2_hmac("sha256", value, b"", 5000).hex() for value in batch["value"]]
    return {"key": batch["key"], "score": scores}


def main(address: str, orders: int) -> None:
    ray.init(address=address, log_to_driver=False)
    for window in rd.stream("orders", group=GROUP, window_records=WINDOW_RECORDS, window_s=1.0):
        window.commit(scores=window.dataset.map_batches(score))
        if sum(rd.offsets_of(window.dataset).end["orders"].values()) == orders:
            break
    rd.write_topic(rd.read_topic("orders").map_batches(score), "batch")


if __name__ == "__main__":
    main(sys.argv[1], int(sys.argv[2]))
