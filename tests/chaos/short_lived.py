"""Short-lived, pipelined producers.

A leader process has no sequence numbers for a new producer, so that producer's first batches are the easiest to lose or
reorder. These producers live for about a second, and do not wait for acknowledgements between records.
"""

from collections.abc import Sequence
from itertools import count, zip_longest
from random import Random

from raylog.lab.clients.client import Client, Place
from raylog.lab.history.history import Part
from raylog.lab.history.journal import Journal
from tests.chaos.plans import PATIENCE_S, Kind, Library, Outcome, Plan, Record, Report, draw_bursts

_CODECS = ("none", "gzip", "snappy", "lz4", "zstd")


def client_id(name: str, zones: Sequence[str], rng: Random) -> str:
    """Return a client id that places the client in one of the zones, if there are any."""
    return f"{name},zone={rng.choice(zones)}" if zones else name


class ProducerSeries(Client):
    """Runs one short-lived producer after another on the partitions of a topic.

    Each is closed before the next starts, so the journal treats the series as one producer with one order.
    """

    def __init__(
        self,
        name: str,
        place: Place,
        journal: Journal,
        *,
        library: Library,
        kind: Kind,
        partitions: Sequence[Part],
        zones: Sequence[str],
        per_second: float,
        rng: Random,
    ) -> None:
        super().__init__(name, place, journal)
        self._library = library
        self._kind = kind
        self._topic = partitions[0].topic
        self._indexes = [partition.index for partition in partitions]
        self._zones = zones
        self._per_second = per_second
        self._rng = rng
        self._producers = count()
        self._numbers = count()

    def run(self) -> None:
        while not self.stopping.is_set():
            records = self.run_one()
            self.stopping.wait(self._rng.uniform(0, 2 * records / self._per_second))

    def run_one(self) -> int:
        """Run the next producer, and return its number of records."""
        name = f"{self.name}.{next(self._producers)}"
        bursts = list(draw_bursts(name, self._indexes, self._numbers, self._rng))
        plan = Plan(name=name, topic=self._topic, settings=self._draw_settings(name), bursts=bursts)
        began = self.journal.now()
        self._note_plan(plan)
        self._note_outcome(plan, self._library.run(plan), began)
        return sum(len(burst.records) for burst in bursts)

    def _draw_settings(self, name: str) -> dict[str, str]:
        settings = {
            "bootstrap.servers": self.place.bootstrap,
            "client.id": client_id(name, self._zones, self._rng),
            "compression.type": self._rng.choice(_CODECS),
            "linger.ms": self._rng.choice(("0", "5")),
            "delivery.timeout.ms": str(1000 * PATIENCE_S),
            "reconnect.backoff.max.ms": "1000",
            "enable.idempotence": "true",
            **self._library.draw_settings(self._rng),
        }
        if self._kind is Kind.PLAIN:
            settings |= {"enable.idempotence": "false", "retries": "0"}
        elif self._kind is Kind.TRANSACTIONAL:
            # A new transactional id gets a new producer id, and a reused one gets a new epoch.
            settings["transactional.id"] = self._rng.choice((name, self.name))
            settings["transaction.timeout.ms"] = str(1000 * PATIENCE_S)
        return settings

    def _note_plan(self, plan: Plan) -> None:
        sort = f"{self._library.name}, {self._kind}"
        self.journal.write("producer", producer=self.name, sort=sort, settings=plan.settings)
        for burst in plan.bursts:
            for record in burst.records:
                self.journal.write(
                    "send",
                    producer=self.name,
                    number=record.number,
                    **Part(self._topic, record.partition).in_journal,
                    value=record.label,
                    idempotent=self._kind is not Kind.PLAIN,
                    size=len(record.body),
                )

    def _note_outcome(self, plan: Plan, outcome: Outcome, began: float) -> None:
        """Journal the delivery reports. A transaction's records count as acknowledged only if it was committed."""
        if outcome.fatal:
            self.journal.oddity(f"fatal error: {plan.name}: {outcome.fatal}")
        for batch in outcome.failed_batches:
            self.journal.write("failed-batch", **batch._asdict())
        reports = {report.number: report for report in outcome.reports}
        for burst, is_committed in zip_longest(plan.bursts, outcome.committed):
            numbers = [record.number for record in burst.records]
            if self._kind is Kind.TRANSACTIONAL:
                self.journal.write("transaction", producer=self.name, numbers=numbers)
                if is_committed is False:
                    errors = sorted({reports[number].error for number in numbers if number in reports} - {""})
                    self.journal.write("abort", producer=self.name, numbers=numbers, forced=burst.commits, why=errors)
                if not is_committed:
                    continue
            for record in burst.records:
                self._note_report(record, reports.get(record.number), began)

    def _note_report(self, record: Record, report: Report | None, began: float) -> None:
        if report is None:
            self.journal.oddity(f"failed delivery: {record.label} got no delivery report")
        elif report.error:
            self.journal.write("fail", producer=self.name, number=record.number, error=report.error)
            if self._kind is not Kind.PLAIN:
                self.journal.oddity(f"failed delivery: {record.label} got {report.error}")
        else:
            self.journal.acknowledge(
                self.name, record.number, Part(self._topic, record.partition), report.offset, began
            )
