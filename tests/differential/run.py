"""One seed of the differential test."""

import logging
import traceback
from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext, suppress
from dataclasses import dataclass
from random import Random

from tests.differential.closing import ClosingClients
from tests.differential.crowd import Crowd
from tests.differential.groups import Groups
from tests.differential.logs import Logs
from tests.differential.pair import Diverged, Pair
from tests.differential.producers import Producers
from tests.differential.removal import Removal
from tests.differential.sessions import Sessions
from tests.differential.subject import running_subject
from tests.differential.topics import Topics
from tests.differential.transactions import Transactions
from tests.differential.wide import WideRequests

_STEPS = 350
_SLOW_BUCKET_STEPS = 70


@dataclass(frozen=True, slots=True, kw_only=True)
class Outcome:
    findings: list[str]
    comparisons: int = 0
    trace: str = ""


def run_seed(seed: int, *, kafka_address: str, mutation: str | None = None) -> Outcome:
    logging.getLogger("raylog").setLevel(logging.ERROR)
    lines: list[str] = []
    pair, failures = None, []
    try:
        with (
            _mutated(mutation),
            running_subject(seed) as subject,
            Pair(kafka_address, subject, Random(seed), lines.append) as pair,
            suppress(Diverged),
        ):
            _run_steps(pair)
    except Exception as error:  # noqa: BLE001 - it fails this seed, and the run continues
        lines.append(traceback.format_exc())
        failures.append(repr(error))
    findings, comparisons = (pair.findings, pair.comparisons) if pair else ([], 0)
    return Outcome(findings=findings + failures, comparisons=comparisons, trace="\n".join(lines))


def _mutated(mutation: str | None) -> AbstractContextManager[None]:
    if mutation is None:
        return nullcontext()
    from tests.sim.detection.mutation import all_mutations  # slow to import

    return all_mutations()[mutation].applied()


def _run_steps(pair: Pair) -> None:
    rng, topics = pair.rng, Topics(pair)
    producers, groups = Producers(pair, topics), Groups(pair, topics)
    transactions, logs = Transactions(pair, topics, producers, groups), Logs(pair, topics, producers)
    wide = WideRequests(pair, topics, producers, groups)
    removal, sessions = Removal(pair, topics, producers, logs), Sessions(pair, topics)
    reads = (logs.fetch, logs.list_offset, logs.describe_producers, groups.fetch, topics.describe)
    writes = (producers.produce_plain, producers.produce_idempotent, wide.produce, groups.commit)
    closing = ClosingClients(pair, topics, producers, groups, reads + writes)

    def delete_topic() -> None:
        if topic := topics.delete():
            groups.await_deletion(topic)
            if not topics.live or rng.random() < 0.7:
                topics.create(topic.name)

    steps: dict[Callable[[], None], float] = {
        producers.produce_plain: 12,
        producers.produce_idempotent: 12,
        transactions.produce: 14,
        transactions.commit_offset: 5,
        transactions.end: 7,
        transactions.restart: 1.5,
        transactions.write_marker: 1,
        transactions.describe: 2,
        groups.commit: 4,
        groups.fetch: 5,
        groups.join_or_leave: 1,
        groups.delete: 1,
        logs.fetch: 8,
        logs.list_offset: 8,
        logs.delete_records: 1,
        logs.describe_producers: 2,
        sessions.fetch: 14,
        sessions.misuse: 1.5,
        sessions.open: 0.5,
        sessions.close: 0.3,
        wide.produce: 4,
        Crowd(pair, topics, producers).produce: 5,
        wide.list_offsets: 1,
        wide.commit: 1,
        closing.half_close: 4,
        closing.produce_and_close: 2,
        closing.commit_and_close: 1,
        topics.try_creation: 1,
        topics.create: 0.5,
        topics.add_partitions: 0.5,
        topics.alter: 1.5,
        topics.try_boundaries: 1.5,
        delete_topic: 0.5,
        removal.remove: 0.7,
        pair.disturb: 4,
    }
    weights = [
        weight * rng.choice((0, 0.3, 1, 1, 1, 2, 6)) for weight in steps.values()
    ]  # each seed has its own emphasis
    drawn = rng.choices(list(steps), weights, k=_SLOW_BUCKET_STEPS if pair.subject.has_slow_bucket else _STEPS)
    if pair.subject.has_slow_bucket:  # a close then precedes the write, so every such seed tries it
        drawn += [closing.half_close, closing.produce_and_close, closing.commit_and_close] * 4
        rng.shuffle(drawn)
    for step in drawn:
        step()
    sessions.close()
    sessions.disconnect()
    pair.disturb()
    transactions.describe()
    transactions.restart_all()
    groups.compare_all()
    logs.compare_all()
    removal.remove_from_all()
