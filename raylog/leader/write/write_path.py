"""Builds the components that serve Produce requests and the leader's internal appends."""

from raylog.leader.environment import Environment
from raylog.leader.flush.flush_path import FlushPath
from raylog.leader.partitions.hosted import HostedPartitions
from raylog.leader.peers import Peers
from raylog.leader.write.acks import Acks
from raylog.leader.write.admission import Admission
from raylog.leader.write.append import Appender
from raylog.leader.write.log_start import LogStarts
from raylog.leader.write.produce import ProduceRequests
from raylog.leader.write.takeover_queue import TakeoverQueue
from raylog.leader.write.transaction_admission import TransactionAdmission
from raylog.leader.write.transaction_verifier import AskHere, TransactionVerifier
from raylog.storage.store_clock import StoreClock
from raylog.storage.wals.wal import Wal


class WritePath:
    def __init__(
        self,
        environment: Environment,
        partitions: HostedPartitions,
        flush: FlushPath,
        wal: Wal,
        peers: Peers,
        ask_here: AskHere,
    ) -> None:
        clock, limits = environment.clock, environment.limits.leader
        self.acks = Acks(clock, environment.metrics)
        self._store_clock = StoreClock(
            environment.store,
            grace_s=environment.limits.deletion_grace_s,
            clock=clock,
            rng=environment.rng,
            log=environment.logger,
            on_fatal=environment.fail,
        )
        self.appender = Appender(
            environment, wal=wal, flush=flush, cache=partitions.cache, acks=self.acks, store_clock=self._store_clock
        )
        self.admission = Admission(self.appender, self._store_clock, clock, environment.metrics)
        self._store_clock.on_reading = self.admission.retry
        self.takeover_queue = TakeoverQueue(
            clock,
            lambda topic, number: number in partitions.of_topic(topic),
            bytes_max=limits.early_bytes_max,
            s_max=limits.early_s_max,
        )
        self.transaction_verifier = TransactionVerifier(peers, ask_here, partitions)
        self.transaction_admission = TransactionAdmission(
            verifier=self.transaction_verifier,
            partitions=partitions,
            bytes_max=limits.early_bytes_max,
            fail=environment.fail,
        )
        self.produce = ProduceRequests(
            environment,
            partitions,
            admission=self.admission,
            takeover_queue=self.takeover_queue,
            transaction_admission=self.transaction_admission,
            appender=self.appender,
            acks=self.acks,
        )
        self.log_starts = LogStarts(flush.flusher)

    def stop(self, error: Exception) -> None:
        """Stop acknowledging writes, and discard all waiting requests."""
        self.acks.stop(error)
        self._store_clock.stop()
        self.admission.stop()
        self.takeover_queue.stop()
        self.transaction_admission.stop()
