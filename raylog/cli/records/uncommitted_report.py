"""Tells the user of ``raylog consume`` how many of the printed records were not committed."""

from collections import deque
from typing import TYPE_CHECKING

from raylog.cli.output import note
from raylog.client.cluster import Cluster
from raylog.doctor.findings import count
from raylog.model.errors import RaylogError

if TYPE_CHECKING:
    from raylog.client.topic_fetcher import Fetched


class UncommittedReport:
    """Counts printed records of aborted and open transactions. A failure to do so never stops the consumer."""

    def __init__(self, cluster: Cluster, topic: str) -> None:
        from raylog.client.uncommitted import UncommittedTally

        self._tally = UncommittedTally(cluster, topic)
        self._failure = "The check does not support these client properties." if cluster.client.needs_librdkafka else ""
        self._printed = 0
        self._runs: deque[list[int]] = deque()
        """The printed records that are yet to be counted, as a partition and a range of consecutive offsets."""

    def scan(self, partition: int, fetched: Fetched) -> None:
        if not self._failure:
            self._tally.scan(partition, fetched)

    def printed(self, partition: int, offset: int) -> None:
        self._printed += 1
        if self._runs and (run := self._runs[-1])[0] == partition and run[2] == offset:
            run[2] += 1
        else:
            self._runs.append([partition, offset, offset + 1])

    def catch_up(self) -> None:
        """Count the records printed so far, before retention or log compaction can remove them."""
        while self._runs:
            try:
                if not self._failure:
                    self._tally.count(*self._runs[0])
            except RaylogError as error:
                self._failure = str(error)
            self._runs.popleft()

    def finish(self) -> None:
        """Print the report, unless every printed record is committed or belongs to no transaction."""
        self.catch_up()
        try:
            finding = self._unchecked(self._failure) if self._failure else self._finding()
        except RaylogError as error:
            finding = self._unchecked(str(error))
        if finding and self._printed:
            note(f"{finding} Add --read-committed to print only committed records.")

    def close(self) -> None:
        self._tally.close()

    def _finding(self) -> str:
        aborted, undecided = self._tally.result()
        parts = [
            f"{number:,} {'belongs' if number == 1 else 'belong'} to {one if number == 1 else several}"
            for number, one, several in (
                (aborted, "an aborted transaction", "aborted transactions"),
                (undecided, "a transaction that is still open", "transactions that are still open"),
            )
            if number
        ]
        return f"Of the {count(self._printed, 'printed record')}, {' and '.join(parts)}." if parts else ""

    @staticmethod
    def _unchecked(reason: str) -> str:
        return f"The printed records were not checked for aborted transactions. {reason}"
