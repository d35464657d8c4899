"""Mutations of the ordering guards between a producer and its leader (docs/internals/writes.md)."""

from collections.abc import Iterator
from contextlib import contextmanager
from unittest.mock import patch

from kio.schema.errors import ErrorCode

from raylog.gateway.leaders import produce_channel
from raylog.gateway.leaders.leader_channel import LeaderChannel
from raylog.gateway.producers.delivery import Delivery
from raylog.gateway.producers.sender import ProduceSender
from raylog.model.errors import RetryError, StaleRouteError
from raylog.partition.produce_order import AppendOrder, SendOrder
from raylog.protocol.produce_results import failure, produce_response
from tests.sim.detection.mutation import mutation
from tests.sim.shape import Shape


def _streams(shape: Shape) -> bool:
    return shape.has_streaming_producers


def _has_stragglers(shape: Shape) -> bool:
    return shape.delay_s_max > shape.limits.gateway.straggler_s_max


def _returns(owner: type, method: str, result: bool):
    return patch.object(owner, method, lambda *_: result)


@contextmanager
def _second_batches_are_accepted() -> Iterator[None]:
    with (
        _returns(AppendOrder, "admit_unknown", True),
        _returns(AppendOrder, "follows_rejection", False),
        _returns(SendOrder, "_overtakes_retry", False),
        _returns(SendOrder, "_is_in_other_chain", False),
    ):
        yield


@mutation(anomaly="^lost write:", directed="expired_uploads", needs=_streams)
def a_first_batch_is_not_skipped() -> Iterator[None]:
    """A new producer's second batch is accepted although its first has failed."""
    with _second_batches_are_accepted():
        yield


@mutation(
    anomaly=r"is torn|^(lost write|sequence gap):.*transactional id",
    directed="failed_verifications",
    needs=lambda shape: shape.has_transactions,
)
def a_transactions_first_batch_is_not_skipped() -> Iterator[None]:
    """A transaction's second batch is accepted although its first has failed."""
    with _second_batches_are_accepted():
        yield


@mutation(anomaly="^(lost write|sequence gap):", directed="pipelined", needs=_streams)
def an_unknown_producer_must_retry() -> Iterator[None]:
    """A second batch is accepted while the first is delayed on another connection."""
    with _returns(AppendOrder, "admit_unknown", True):
        yield


@mutation(anomaly="^order:", directed="overtaking_moves", needs=_streams)
def a_move_keeps_the_order() -> Iterator[None]:
    """A batch goes to the new leader while earlier ones are in flight to the old one."""
    with _returns(SendOrder, "_is_in_other_chain", False):
        yield


@mutation(anomaly="^order:", directed="pipelined", needs=_streams)
def batches_wait_for_an_earlier_upload() -> Iterator[None]:
    """The gateway orders batches per leader, so a move lets them overtake one that is being uploaded."""
    admit = ProduceSender.admit

    def admit_by_leader(self: ProduceSender, batch, *args) -> bool:
        router, index = self._router, batch.index
        route = router.topic(batch.topic) if isinstance(batch.topic, str) else router.topic_by_id(batch.topic)

        def queue(turn, now_s: float) -> bool:
            turn.partition = turn.partition, router.leader_of(route, index)[1]
            return queue_in_order(turn, now_s)

        queue_in_order = self._order.admit
        with patch.object(SendOrder, "admit", staticmethod(queue)):
            return admit(self, batch, *args)

    with patch.object(ProduceSender, "admit", admit_by_leader):
        yield


@mutation(anomaly="^(order|overtaken retry):", directed="pipelined", needs=_streams)
def a_leader_rejects_the_rest_of_a_chain() -> Iterator[None]:
    """A leader appends a batch although it has rejected the one before."""
    with _returns(AppendOrder, "follows_rejection", False):
        yield


@mutation(anomaly="^overtaken retry:", directed="pipelined", needs=_streams)
def a_gateway_awaits_the_retry() -> Iterator[None]:
    """A gateway sends a batch that has arrived behind a failed one."""
    with _returns(SendOrder, "_overtakes_retry", False):
        yield


@mutation(anomaly="^needless duplicate:", directed="slow_leaders", needs=_has_stragglers)
def a_slow_leader_gets_the_whole_timeout() -> Iterator[None]:
    """A gateway gives up on every request that holds up another response."""

    def give_up(self: ProduceSender, now_s: float) -> None:
        for turn in self._order.sent():
            flight = turn.batch.flight
            if flight.sent_s <= now_s - self._router.straggler_s_max and turn.request <= self._last_completed:
                self.loop.call_soon(flight.settle, RetryError("The leader is slow."))

    with patch.object(ProduceSender, "fail_blocking_requests", give_up):
        yield


@mutation(anomaly="duplicate", directed="pipelined", needs=_streams)
def only_an_unsent_table_is_resent() -> Iterator[None]:
    """After a lost connection, a gateway takes all rows for those of a table that has not left."""
    with patch.object(produce_channel, "UnansweredError", StaleRouteError):
        yield


@mutation(anomaly="^late write:", directed="suspended_table")
def a_late_table_does_not_leave() -> Iterator[None]:
    with _returns(produce_channel.ProduceChannel, "_has_late_row", False):
        yield


@mutation(anomaly="^late write:", directed="cut_off_batch")
def a_cut_off_batch_is_not_retransmitted() -> Iterator[None]:
    with patch.object(LeaderChannel, "reset", lambda channel, reason: channel.fail(reason)):
        yield


def _respond_but_keep(_: ProduceSender, delivery: Delivery) -> None:
    for batch in delivery.batches:
        batch.result = batch.result or failure(ErrorCode.request_timed_out)
    if not delivery.response.done():
        delivery.response.set_result(produce_response(delivery.head.api_version, delivery.batches))


@mutation(anomaly="^late write:")
def timed_out_requests_are_not_written() -> Iterator[None]:
    """A request that times out behind a stalled upload stays queued."""
    with patch.object(ProduceSender, "_expire", _respond_but_keep):
        yield
