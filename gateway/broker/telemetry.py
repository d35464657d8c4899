"""Clients' own metrics (KIP-714): decides what a client must push, and whether it may push now. It uses no sockets and no clock.

Clients are identified by the instance id that they were given, and may ask any gateway at any time. So the answer depends on the
subscriptions alone. A gateway remembers only when a client last asked and pushed, and it does not refuse a client that it has
forgotten.

What clients push is exported to Prometheus: one series for each subscription and metric, over all clients that the subscription
matches. So the number of series does not depend on the number of clients. To see a single client, create a subscription that
matches only that client.
"""

from collections import OrderedDict
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import chain
from math import isfinite
from typing import Any, Final, NamedTuple
from uuid import UUID

from crc32c import crc32c
from kio.schema.errors import ErrorCode

from raylog.gateway.metrics import GatewayMetrics
from raylog.model.buffers import Buffer
from raylog.model.client_metrics import CLIENT_METRICS, Subscription, requested
from raylog.model.clock import Random
from raylog.model.errors import CorruptError
from raylog.protocol.compression import CODEC_NAMES, decompress

_NAME_CHARS_MAX: Final = 200
_DELTA: Final = 1
"""OpenTelemetry's number for sums that count from the last push on. Clients are asked for these."""


class Measure(NamedTuple):
    metric: str
    value: float
    is_count: bool
    """True if the value is what was added since the last push; False if it is the client's current value."""
    attributes: int
    """How many attributes, such as a topic, narrow the value down."""


def read_measures(codec: int, data: Buffer, *, bytes_max: int) -> Iterator[Measure]:
    """Read the measures in a push, which is OpenTelemetry's MetricsData. Raises CorruptError at once if the data is not that, or
    has more than ``bytes_max`` bytes."""
    from google.protobuf.message import DecodeError  # for whoever has subscribed only
    from opentelemetry.proto.metrics.v1.metrics_pb2 import MetricsData

    try:
        pushed = MetricsData.FromString(bytes(decompress(codec, data, max_bytes=bytes_max)))
    except DecodeError as error:
        raise CorruptError(f"A push of metrics cannot be read: {error}") from error
    return (
        measure
        for resource in pushed.resource_metrics
        for scope in resource.scope_metrics
        for metric in scope.metrics
        for measure in _measures(metric)
    )


def _measures(metric: Any) -> Iterator[Measure]:
    kind = metric.WhichOneof("data")
    if kind not in ("sum", "gauge"):
        return
    data = getattr(metric, kind)
    is_count = kind == "sum"
    if is_count and data.aggregation_temporality != _DELTA:
        return
    for point in data.data_points:
        value = float(point.as_int if point.WhichOneof("value") == "as_int" else point.as_double)
        if isfinite(value) and (value >= 0 or not is_count):  # Java's clients say NaN of what they have not measured
            yield Measure(metric.name, value, is_count, len(point.attributes))


class WholeMeasures:
    """The measures of one push without those that others include. For example, consumers push the records that they have read in
    all, and under the same name those of each topic."""

    def __init__(self) -> None:
        self._by_metric: dict[str, list[Measure]] = {}

    def add(self, measure: Measure) -> None:
        known = self._by_metric.get(measure.metric)
        if known is None or measure.attributes < known[0].attributes:
            self._by_metric[measure.metric] = [measure]
        elif measure.attributes == known[0].attributes:
            known.append(measure)

    def __iter__(self) -> Iterator[Measure]:
        return chain.from_iterable(self._by_metric.values())


class ClientMeasures:
    """Adds the measures of all clients up in ``metrics``."""

    def __init__(self, metrics: GatewayMetrics, *, series_max: int) -> None:
        self._metrics = metrics
        self._series_max = series_max
        self._series: dict[tuple[str, str, bool], Callable[[float], None]] = {}
        """The function that adds a value to a series, by subscription, metric and whether it is a count."""

    def take(self, subscriptions: Sequence[Subscription], measure: Measure) -> None:
        for subscription in subscriptions:
            if subscription.has(measure.metric):
                series = (subscription.name, measure.metric, measure.is_count)
                add = self._series.get(series) or self._new(series)
                add(measure.value)

    def _new(self, series: tuple[str, str, bool]) -> Callable[[float], None]:
        subscription, metric, is_count = series
        if len(self._series) >= self._series_max or len(metric) > _NAME_CHARS_MAX:
            return self._left_out
        add: Callable[[float], None] = (
            self._metrics.client_counts.labels(subscription, metric).inc
            if is_count
            else self._metrics.client_values.labels(subscription, metric).observe
        )
        self._series[series] = add
        return add

    def _left_out(self, value: float) -> None:
        self._metrics.client_left_out.inc()


_INTERVAL_MS: Final = int(CLIENT_METRICS["interval.ms"].default or 0)
_ASKS_AGAIN: Final = (ErrorCode.unknown_subscription_id, ErrorCode.unsupported_compression_type)
"""After these errors a client asks at once what to push."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Wanted:
    """What a client must push."""

    subscriptions: tuple[Subscription, ...]
    metrics: tuple[str, ...]
    interval_ms: int
    subscription_id: int
    """The same client, metrics and interval give the same id on every gateway."""


class Push(NamedTuple):
    subscription_id: int
    codec: int
    size_bytes: int
    is_last: bool


@dataclass(slots=True)
class _Instance:
    subscription_id: int
    asked_ms: int = 0
    pushed_ms: int = 0
    has_ended: bool = False
    fault: ErrorCode = ErrorCode.none
    """The error of the client's last push."""


class Telemetry:
    """Each gateway has one. ``asks`` and ``pushes`` return Kafka's error code."""

    def __init__(self, measures: ClientMeasures, rng: Random, *, push_bytes_max: int, clients_max: int) -> None:
        self._rng = rng
        self.measures = measures
        self.push_bytes_max = push_bytes_max
        self._clients_max = clients_max
        self._configs: Mapping[str, Mapping[str, str]] = {}
        self._subscriptions: tuple[Subscription, ...] = ()
        self._instances: OrderedDict[UUID, _Instance] = OrderedDict()

    def new_instance(self) -> UUID:
        """Return an id for a client that has none yet."""
        return UUID(bytes=self._rng.randbytes(16), version=4)

    def wanted(self, configs: Mapping[str, Mapping[str, str]], instance: UUID, client: Mapping[str, str]) -> Wanted:
        """Return what a client must push. ``configs`` has the subscriptions' settings by name. ``client`` has the client's
        attributes, which subscriptions match."""
        if configs != self._configs:
            self._configs = configs
            self._subscriptions = tuple(Subscription.of(name, own) for name, own in configs.items())
        fitting = tuple(subscription for subscription in self._subscriptions if subscription.fits(client))
        metrics = requested(fitting)
        interval_ms = min((subscription.interval_ms for subscription in fitting), default=_INTERVAL_MS)
        checksum = crc32c(instance.bytes + f"{','.join(metrics)};{interval_ms}".encode())
        return Wanted(
            subscriptions=fitting,
            metrics=metrics,
            interval_ms=interval_ms,
            subscription_id=checksum - (1 << 32) if checksum >> 31 else checksum,
        )

    def asks(self, instance: UUID, wanted: Wanted, now_ms: int) -> ErrorCode:
        """Record that a client asks what to push."""
        if not wanted.metrics:
            return ErrorCode.none  # and nothing is remembered of it
        known = self._instance(instance, wanted)
        is_due = now_ms - max(known.asked_ms, known.pushed_ms) >= wanted.interval_ms
        if not is_due and known.fault not in _ASKS_AGAIN:
            return ErrorCode.throttling_quota_exceeded
        known.asked_ms = now_ms
        known.fault = ErrorCode.none
        return ErrorCode.none

    def pushes(self, instance: UUID, wanted: Wanted, now_ms: int, push: Push) -> ErrorCode:
        known = self._instance(instance, wanted)
        known.fault = self._fault(known, wanted, now_ms, push)
        known.has_ended = push.is_last
        return known.fault

    def _fault(self, known: _Instance, wanted: Wanted, now_ms: int, push: Push) -> ErrorCode:
        if known.has_ended:
            return ErrorCode.invalid_request
        # A client's first push after it has asked comes early, because clients spread their pushes over the interval.
        if known.asked_ms > known.pushed_ms or now_ms - known.pushed_ms >= wanted.interval_ms:
            known.pushed_ms = now_ms
        elif not push.is_last:
            return ErrorCode.throttling_quota_exceeded
        if push.subscription_id != wanted.subscription_id:
            return ErrorCode.unknown_subscription_id
        if push.codec not in CODEC_NAMES:
            return ErrorCode.unsupported_compression_type
        return ErrorCode.telemetry_too_large if push.size_bytes > self.push_bytes_max else ErrorCode.none

    def _instance(self, instance: UUID, wanted: Wanted) -> _Instance:
        """Return what is known of a client. The record starts anew when the client must push something else."""
        known = self._instances.pop(instance, None)
        if known is None or known.subscription_id != wanted.subscription_id:
            known = _Instance(wanted.subscription_id)
        self._instances[instance] = known
        if len(self._instances) > self._clients_max:
            self._instances.popitem(last=False)
        return known
