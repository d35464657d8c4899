"""The Ray Data job of the lab's ``data-job`` event. It runs until its standard input is closed.

Its tasks reserve every CPU that they can get, so Ray Data requests more nodes. They only sleep, because the lab's nodes
share one machine.
"""

import select
import sys
from typing import Any, Final

import ray

from raylog.model.runtime.clock import block

_TASKS: Final = 100


def _sleep(row: dict[str, Any]) -> dict[str, Any]:
    block(2.0)
    return row


def run_job(address: str) -> None:
    ray.init(address=address, log_to_driver=False)
    while True:
        for _ in ray.data.range(_TASKS, override_num_blocks=_TASKS).map(_sleep).iter_rows():
            if select.select([sys.stdin], [], [], 0)[0]:
                return


if __name__ == "__main__":
    run_job(sys.argv[1])
