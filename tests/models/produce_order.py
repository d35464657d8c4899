"""A model of one producer's batches for one partition, around the real classes of ``raylog.partition.produce_order``.

The producer pipelines its batches. After an error it waits for its other responses, and then retries the oldest batch
first. A batch may wait in the gateway for any time, as it does for an upload. Each fault counts against a bound: the
partition moves, the gateway uses a stale route, a batch times out in the gateway, a leader rejects a batch, or a
connection to a leader is lost.

Retries increase the counters in a state, so an exploration ends only if no producer is turned away for ever.
"""

import pickle
from collections import deque
from dataclasses import dataclass, field

from kio.schema.errors import ErrorCode

from raylog.partition.produce_order import CROSSING_S, PROVES_BY_RETRY_SINCE, AppendOrder, Chain, SendOrder, Turn

PARTITION = 0
_ARRIVAL_S = 2 * CROSSING_S
"""The time from a response to any later request. The model does not rely on a fast network."""
WRITTEN, REJECTED, UNKNOWN, UNSENT = "written", "rejected", "unknown", "unsent"


@dataclass
class Connection:
    """A client's connection to the gateway."""

    order: SendOrder = field(default_factory=SendOrder)
    wire: list = field(default_factory=list)
    pending: dict = field(default_factory=dict)
    """The batch and, once it is known, the outcome of each request without a response, by request number."""
    responses_sent: int = 0
    chains: dict = field(default_factory=dict)
    moved_from: dict = field(default_factory=dict)
    """The leader that has rejected a redirected batch, by request number."""


@dataclass
class Channel:
    """The gateway's connection to a leader."""

    order: AppendOrder = field(default_factory=AppendOrder)
    wire: list = field(default_factory=list)
    requests: int = 0
    chains: int = 0

    def add(self, chain, turn):
        self.wire.append(turn)

    def unanswered(self):
        """Return the batches that a lost connection leaves without a result, with their outcomes."""
        return [(turn, UNKNOWN) for turn in self.wire]


class World:
    new_channel = Channel

    def __init__(self, batches, faults, connections, first_sequence):
        self.batches, self.faults, self.first_sequence = batches, faults, first_sequence
        self.to_send, self.in_flight, self.is_draining = list(range(batches)), 0, False
        self.delivered = []
        self.connections = [Connection() for _ in range(connections)]
        self.channels = [self.new_channel(), self.new_channel()]
        self.responses = []
        """The outcomes on their way to the gateway, which they reach in any order."""
        self.owner = 0
        self.log = []

    @property
    def is_idempotent(self):
        return self.first_sequence is not None

    def possible_steps(self):
        for number, connection in enumerate(self.connections):
            if self.to_send and not (self.is_draining and self.in_flight):
                yield "produce", number
            if connection.wire:
                yield "arrive", number
            if connection.pending and connection.pending[connection.responses_sent + 1][1]:
                yield "respond", number
            if connection.order.next(PARTITION):
                yield "send", number, self.owner
                if self.faults:
                    yield "send", number, 1 - self.owner
                    yield from (("time_out", number, place) for place in range(len(connection.order.unsent())))
        for leader, channel in enumerate(self.channels):
            if channel.wire:
                yield "serve", leader, False
                if self.faults:
                    yield "serve", leader, True
            if self.faults and (channel.unanswered() or any(each[0] == leader for each in self.responses)):
                yield "disconnect", leader
        for place, (leader, _, outcome) in enumerate(self.responses):
            yield "settle", place, False
            if (
                outcome == UNSENT
                or (outcome == REJECTED and leader != self.owner)
                or (outcome == UNKNOWN and self.is_idempotent)
            ):
                yield "settle", place, True
        if self.faults and self.in_flight:
            yield ("move",)

    def broken_rule(self):
        if self.log != sorted(set(self.log)):
            return "The log has each batch once, and in order"
        if self.is_idempotent and self.log != list(range(len(self.log))):
            return "No batch of an idempotent producer is skipped"
        if not set(self.delivered) <= set(self.log):
            return "A delivered batch is in the log"
        if self.in_flight and not any(self.possible_steps()):
            return "Every request gets a response"
        return None

    def produce(self, number):
        # With several connections, the producer behaves as Java's: it has only one retry in flight.
        self.is_draining &= len(self.connections) > 1
        self.in_flight += 1
        self.connections[number].wire.append(self.to_send.pop(0))
        if not self.is_idempotent:  # without sequence numbers, the rules cover only what the gateway has received
            self.arrive(number)

    def arrive(self, number):
        connection = self.connections[number]
        batch, request = connection.wire.pop(0), connection.responses_sent + len(connection.pending) + 1
        sequenced = (7, 0, self.first_sequence + batch) if self.is_idempotent else (-1, -1, -1)
        turn = Turn((number, batch), PARTITION, sequenced, batch, request)
        connection.pending[request] = (
            batch,
            None if connection.order.admit(turn, _ARRIVAL_S) else REJECTED,
        )

    def send(self, number, leader):
        connection, channel = self.connections[number], self.channels[leader]
        if leader not in connection.chains or connection.chains[leader].is_broken:
            channel.chains += 1
            connection.chains[leader] = Chain(channel.chains)
        turn = connection.order.next(PARTITION)
        if connection.moved_from.get(turn.request) == leader:
            self.faults -= leader != self.owner
            self._fail(turn, REJECTED)
        elif connection.order.send(turn, connection.chains[leader]):
            self.faults -= leader != self.owner
            channel.add(turn.chain.number, turn)

    def time_out(self, number, place):
        self.faults -= 1
        self._fail(self.connections[number].order.unsent()[place], REJECTED)

    def serve(self, leader, is_fault):
        channel = self.channels[leader]
        turn = channel.wire.pop(0)
        channel.requests += 1
        is_written = self._write(leader, turn.chain.number, turn, is_fault)
        self.responses.append((leader, turn, WRITTEN if is_written else REJECTED))

    def _write(self, leader, chain, turn, is_fault):
        channel = self.channels[leader]
        self.faults -= is_fault
        position = chain, channel.requests, PARTITION
        may_append = leader == self.owner and not is_fault and not channel.order.follows_rejection(*position)
        is_written = may_append and self._append(channel, turn)
        if not is_written:
            channel.order.record_rejection(*position, ErrorCode.not_leader_or_follower)
        return is_written

    def disconnect(self, leader):
        self.faults -= 1
        self.responses = [(at, turn, UNKNOWN if at == leader else outcome) for at, turn, outcome in self.responses]
        self.responses += [(leader, turn, outcome) for turn, outcome in self.channels[leader].unanswered()]
        self.channels[leader] = self.new_channel()
        for connection in self.connections:
            connection.chains.pop(leader, None)

    def move(self):
        self.faults -= 1
        self.owner = 1 - self.owner

    def settle(self, place, resends):
        leader, turn, outcome = self.responses.pop(place)
        number, batch = turn.batch
        connection = self.connections[number]
        if resends and outcome == REJECTED:
            resends = connection.moved_from.setdefault(turn.request, leader) == leader
        if outcome == WRITTEN:
            connection.order.complete(turn)
            connection.pending[turn.request] = batch, WRITTEN
        elif not (resends and connection.order.take_back(turn)):
            self._fail(turn, REJECTED if outcome == UNSENT else outcome)

    def respond(self, number):
        connection = self.connections[number]
        connection.responses_sent += 1
        connection.order.responded(connection.responses_sent, 0.0)
        batch, outcome = connection.pending.pop(connection.responses_sent)
        connection.moved_from.pop(connection.responses_sent, None)
        self.in_flight -= 1
        self.is_draining |= outcome != WRITTEN
        if outcome == WRITTEN:
            self.delivered = sorted([*self.delivered, batch])
        elif outcome == REJECTED or self.is_idempotent:
            self.to_send = sorted([*self.to_send, batch])

    def _append(self, channel, turn):
        _, batch = turn.batch
        if self.is_idempotent:
            if batch in self.log:
                return True
            if self.log and batch != self.log[-1] + 1:
                return False
            if not self.log and not channel.order.admit_unknown(PARTITION, turn.sequenced, PROVES_BY_RETRY_SINCE):
                return False
        self.log.append(batch)
        return True

    def _fail(self, turn, outcome):
        connection = self.connections[turn.batch[0]]
        for later in connection.order.fail(turn):
            connection.pending[later.request] = later.batch[1], REJECTED
        connection.pending[turn.request] = turn.batch[1], outcome


@dataclass(frozen=True)
class State:
    value: tuple = field(repr=False)
    pickled: bytes = field(compare=False, repr=False)
    broken_rule: str | None = field(compare=False)


class ProduceOrderModel:
    def __init__(self, *, batches, faults, connections=1, first_sequence=None, world=World):
        """``first_sequence`` is None without idempotence, and positive for a producer whose state has expired."""
        self.start = _state(world(batches, faults, connections, first_sequence))

    def steps(self, state):
        for name, *arguments in pickle.loads(state.pickled).possible_steps():
            world = pickle.loads(state.pickled)
            getattr(world, name)(*arguments)
            yield f"{name}{tuple(arguments)}", _state(world)

    def broken_rule(self, state):
        return state.broken_rule


def _state(world):
    return State(_value(world, {}), pickle.dumps(world), world.broken_rule())


def _value(item, seen):
    """Return a hashable copy of an object graph, in which a repeated object appears as its number."""
    if item is None or isinstance(item, int | float | str):
        return item
    if isinstance(item, list | tuple | deque | dict):
        return tuple([_value(each, seen) for each in (item.items() if isinstance(item, dict) else item)])
    if id(item) in seen:
        return seen[id(item)]
    seen[id(item)] = len(seen)
    return tuple([_value(getattr(item, name), seen) for name in getattr(item, "__slots__", None) or vars(item)])
