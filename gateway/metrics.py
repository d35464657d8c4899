"""The gateway's metrics. Hot paths add to plain numbers, and ``publish`` copies these to prometheus-client once a
second."""

from collections.abc import Iterable
from functools import partial
from typing import Final

from kio.schema.errors import ErrorCode
from prometheus_client import CollectorRegistry, Counter, Gauge, Histogram

from raylog.gateway.outages import OUTAGE_S, WATCHED_APIS, Outages
from raylog.model.runtime.buffered_metrics import BufferedHistogram
from raylog.model.runtime.clock import Clock
from raylog.protocol.relay.messages import Way
from raylog.protocol.relay.relay import Relay
from raylog.protocol.wire import api_name

_LATENCY_BUCKETS_S: Final = (0.0005, 0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 30)
_LAG_BUCKETS_S: Final = (0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1)

_CLIENT_BUCKETS: Final = (0.1, 1, 10, 100, 1_000, 10_000, 100_000, 1_000_000)
"""Histogram buckets for client metrics. There are few, because each bucket adds a series for every client metric."""


class ApiMetrics:
    """The latency, byte and failure counts of one Kafka API, buffered until ``publish`` passes them to Prometheus."""

    __slots__ = ("_latency", "_metrics", "_name", "bytes_in", "bytes_out", "failures")

    def __init__(self, metrics: GatewayMetrics, name: str) -> None:
        self._metrics = metrics
        self._name = name
        self._latency = BufferedHistogram(_LATENCY_BUCKETS_S, partial(metrics.latency_s.labels, name))
        self.bytes_in = 0
        self.bytes_out = 0
        self.failures = 0

    def record_response(self, seconds: float, bytes_in: int, bytes_out: int) -> None:
        self._latency.observe(seconds)
        self.bytes_in += bytes_in
        self.bytes_out += bytes_out

    def publish(self) -> None:
        if self.bytes_in:
            self._metrics.bytes_in.labels(self._name).inc(self.bytes_in)
            self._metrics.bytes_out.labels(self._name).inc(self.bytes_out)
            self.bytes_in = self.bytes_out = 0
            self._latency.publish()
        if self.failures:
            self._metrics.failures.labels(self._name).inc(self.failures)
            self.failures = 0


class GatewayMetrics:
    """The Prometheus metrics of one gateway. They are registered in the process-wide ``registry``."""

    def __init__(self, registry: CollectorRegistry, api_keys: Iterable[int]) -> None:
        counter, histogram = partial(Counter, registry=registry), partial(Histogram, registry=registry)
        gauge = partial(Gauge, registry=registry, multiprocess_mode="livesum")
        self.latency_s = histogram(
            "raylog_gateway_request_seconds",
            "Time from receiving a request to writing its response to the socket. The count is the number of requests.",
            ["api"],
            buckets=_LATENCY_BUCKETS_S,
        )
        self.bytes_in = counter("raylog_gateway_request_bytes", "Bytes received in client requests.", ["api"])
        self.bytes_out = counter("raylog_gateway_answer_bytes", "Bytes sent in responses to clients.", ["api"])
        self.failures = counter(
            "raylog_gateway_request_failures",
            "Requests that failed, either by closing the connection without a response, or with an error because the "
            "leader was unavailable.",
            ["api"],
        )
        self.errors = counter(
            "raylog_gateway_error_answers",
            "Responses that contain a Kafka error code, by error name.",
            ["api", "error"],
        )
        outage_s = counter(
            "raylog_gateway_outage_seconds",
            "Seconds in which a request failed, hung or was given up, after its partition, group or client had had no "
            f"success for {OUTAGE_S:g} s. Clients' own mistakes do not count.",
            ["api"],
        )
        self.outages = {key: Outages() for key in sorted(WATCHED_APIS)}
        # The series start at 0, or Prometheus would miss their first increase.
        self._outage_series = {key: outage_s.labels(api_name(key)) for key in self.outages}
        self._heartbeat_s = gauge(
            "raylog_gateway_heartbeat_time_seconds",
            "The oldest of the times at which the node's gateways last updated their metrics, in seconds since 1970. "
            "It is 0 while a gateway starts.",
            multiprocess_mode="livemin",
        )
        self.throttled_s = counter(
            "raylog_gateway_throttled_seconds",
            "Throttle time imposed on clients that exceeded their quotas, by API, or `connect` for new connections.",
            ["api"],
        )
        self.redirects = counter(
            "raylog_gateway_redirects",
            "Attempts to send a client to a partition's current broker (`error`, `hint`, `close`) or to a less busy "
            "gateway (`shed`), and backlogs that were given back to their producers (`cut`).",
            ["means"],
        )
        self.unordered_switches = counter(
            "raylog_gateway_unordered_switches",
            "Times that a producer's first batches for a partition stopped waiting for its previous gateway, because "
            "that gateway or the controller did not respond. That happens if the producer is idempotent or has left, "
            "or during an outage of the controller.",
        )
        self.refused = counter(
            "raylog_gateway_refused_connections",
            "Connections closed by the gateway, by reason: limit, idle, slow, frame, request, login, proxy, quota.",
            ["reason"],
        )
        self.connections = gauge("raylog_gateway_connections", "Open client connections.")
        self.waiting_producers = gauge(
            "raylog_gateway_waiting_producers",
            "Producers whose throughput is limited by their own settings. 'raylog doctor' names the settings.",
        )
        self.producer_wait_s = counter(
            "raylog_gateway_producer_wait_seconds",
            "Time that producers limited by their own settings spent at their maximum number of requests in flight.",
        )
        self.recompression_bytes = counter(
            "raylog_gateway_recompression_bytes",
            "Size of the batches that were converted to their topic's compression.type. The stage is before or after.",
            ["stage"],
        )
        self.in_flight_bytes = gauge(
            "raylog_gateway_in_flight_bytes", "Bytes of client requests that are waiting for a response."
        )
        self.loop_lag_s = histogram(
            "raylog_gateway_loop_lag_seconds", "Event loop lag: how late a timer fires.", buckets=_LAG_BUCKETS_S
        )
        self.zone_bytes = counter(
            "raylog_gateway_zone_bytes",
            "Bytes sent and received on connections with a known zone at both ends. The label crosses is yes for "
            "cross-zone traffic, and otherwise no.",
            ["link", "direction", "zone", "peer_zone", "crosses"],
        )
        self._relay_bytes = counter(
            "raylog_gateway_relay_bytes",
            "Bytes exchanged with leaders in other zones that were large enough for the relay. The label way is ring "
            "or wal if a file carried them, and socket after a fallback.",
            ["direction", "way"],
        )
        self._published_relay_bytes: dict[tuple[str, Way], int] = {}
        self.peers = gauge(
            "raylog_gateway_peers", "Other gateways of the same zone that are listed and have not failed."
        )
        self.peer_failures = counter(
            "raylog_gateway_peer_failures",
            "Times that another gateway of the zone closed or refused its connection, hung, or responded too late.",
        )
        self.peer_read_bytes = counter(
            "raylog_gateway_peer_read_bytes", "Bytes of objects that were read from another gateway of the zone."
        )
        self.peer_read_fallbacks = counter(
            "raylog_gateway_peer_read_fallbacks",
            "Object ranges read from the bucket because another gateway of the zone did not deliver them.",
        )
        self.uploads = counter("raylog_gateway_uploads", "Uploads that this gateway has written to the bucket.")
        self.upload_fallbacks = counter(
            "raylog_gateway_upload_fallbacks",
            "Times that this gateway uploaded batches itself because another gateway of its node did not.",
        )
        self.upload_sibling_bytes = gauge(
            "raylog_gateway_upload_sibling_bytes", "Bytes that this gateway is uploading for its node's other gateways."
        )
        self.client_counts = counter(
            "raylog_client_count",
            "Counters pushed by clients (KIP-714), by subscription and client metric name.",
            ["subscription", "metric"],
        )
        self.client_values = histogram(
            "raylog_client_value",
            "Gauge values pushed by clients (KIP-714), by subscription and client metric name.",
            ["subscription", "metric"],
            buckets=_CLIENT_BUCKETS,
        )
        self.client_left_out = counter(
            "raylog_client_metrics_left_out",
            "Values pushed by clients that were dropped because of the limit gateway.client_metrics_max.",
        )
        self.audit_queued_bytes = gauge(
            "raylog_gateway_audit_queued_bytes", "Bytes of audit records that are waiting to be written."
        )
        self.audit_refused = counter(
            "raylog_gateway_audit_refused_requests", "Requests rejected because the audit log could not record them."
        )
        self.audit_dropped = counter(
            "raylog_gateway_audit_dropped_records",
            "Audit records that were not written because the queue was full or the gateway shut down.",
        )
        self.apis = {key: ApiMetrics(self, api_name(key)) for key in api_keys}

    def error(self, api_key: int, code: ErrorCode) -> None:
        self.errors.labels(api_name(api_key), code.name).inc()

    def publish(self) -> None:
        for api in self.apis.values():
            api.publish()

    def publish_relay(self, relay: Relay) -> None:
        for direction, totals in ("sent", relay.sent_bytes), ("received", relay.received_bytes):
            for way in Way:
                new_bytes = totals[way] - self._published_relay_bytes.get((direction, way), 0)
                self._relay_bytes.labels(direction, way.name.lower()).inc(new_bytes)
                self._published_relay_bytes[direction, way] = totals[way]

    def publish_health(self, clock: Clock) -> None:
        """Update the heartbeat, and count the past second for each API that has an outage."""
        self._heartbeat_s.set(clock.wall_ms() / 1000)
        now_s = clock.monotonic()
        for key, outages in self.outages.items():
            if outages.poll(now_s):
                self._outage_series[key].inc()
