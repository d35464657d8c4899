"""Sends the controller, a gateway and a leader many concurrent calls. Usage: ``role_calls_job.py RAY_ADDRESS``."""

import random
import sys

import ray

from raylog.actors.asking import actor_names
from raylog.actors.ray_internals import call_in_actor
from raylog.actors.settings import CONTROLLER_NAME, GATEWAY_PREFIX, LEADER_PREFIX, NAMESPACE

ROUNDS, CALLS_PER_ROUND = 600, 4


class HeapShuffle:
    """A result that allocates and frees large blocks while it is pickled. Ray does that in the thread that also
    allocates the calls' stacks, so a new stack often overlaps a part of a freed one."""

    def __init__(self):
        self._rng, self._blocks = random.Random(1), {}

    def __reduce__(self):
        self._blocks[self._rng.randrange(4)] = bytes(self._rng.randrange(100_000, 200_000))
        return int, ()


def shuffle_heap(actor):
    if not hasattr(actor, "shuffle"):
        actor.shuffle = HeapShuffle()
    return actor.shuffle


if __name__ == "__main__":
    ray.init(address=sys.argv[1], namespace=NAMESPACE, log_to_driver=False)
    for prefix in (CONTROLLER_NAME, GATEWAY_PREFIX, LEADER_PREFIX):
        role = ray.get_actor(next(name for name in actor_names() if name.startswith(prefix)))
        for _ in range(ROUNDS):
            ray.get([call_in_actor(role, shuffle_heap) for _ in range(CALLS_PER_ROUND)])
