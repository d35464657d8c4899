"""The limits of a gateway process."""

from dataclasses import dataclass

from raylog.model.limits.units import KIB, MIB


@dataclass(frozen=True, slots=True, kw_only=True)
class GatewayLimits:
    """Limits of each gateway process."""

    request_bytes_max: int = 100 * MIB
    """Maximum size of a client request. The gateway closes a connection that sends a larger one (Kafka's
    ``socket.request.max.bytes``)."""
    connections_max: int = 10_000
    """Maximum number of open client connections per gateway. Additional connections are closed immediately (Kafka's
    ``max.connections``)."""
    proxy_header_s_max: float = 5.0
    """How long a load balancer may take to send a connection's PROXY protocol header. The connection is then closed."""
    proxy_pending_max: int = 256
    """Maximum number of connections per gateway and listener whose PROXY protocol header is incomplete. The oldest is
    closed to admit a new one."""
    connection_idle_s_max: float = 600.0
    """The gateway closes a client connection that sends no request for this long (Kafka's
    ``connections.max.idle.ms``)."""
    request_s_max: float = 60.0
    """Time allowed for a client to transmit a request of more than 64 KiB. If it takes longer, the gateway closes
    the connection."""
    connection_requests_max: int = 10_000
    """Maximum number of in-flight requests per client connection. Above this, the gateway pauses reading from the
    connection."""
    connection_bytes_max: int = 64 * MIB
    """Maximum total size of in-flight requests per client connection, and of the responses that wait for earlier ones.
    Above this, the gateway pauses reading from the connection."""
    total_bytes_max: int = 256 * MIB
    """Maximum total size of in-flight requests on all connections of a gateway. Above this, the gateway pauses reading
    from connections that send more."""
    wide_bytes_max: int = 128 * MIB
    """Maximum estimated memory of the requests with over 4,000 entries, such as partitions or names, that a gateway
    serves at a time. Above this, further such requests wait. Only a consumer's new partitions count."""
    response_bytes_max: int = 384 * MIB
    """Maximum size of a response, other than one with records or Metadata. A request whose response would be larger
    gets UNKNOWN_SERVER_ERROR. Describing a topic's settings takes 2 KB, 4 KB with synonyms and 12 KB with
    documentation."""
    request_changes_max: int = 20_000
    """Maximum number of topics, ACLs, quota entities or credentials that one request creates, extends or deletes. A
    request with more gets POLICY_VIOLATION, as it does in Kafka above 10,000. Metadata then auto-creates no topic."""
    request_names_max: int = 50_000
    """Maximum number of groups, transactional ids or described users in one request. One with more is rejected."""
    request_resources_max: int = 125_000
    """Maximum number of config resources, record batches or reassigned partitions in one request. A request with more
    is rejected."""
    request_repeats_max: int = 1_000
    """Maximum number of repeated partitions or config resources in a request that serves each repetition separately,
    such as OffsetFetch. A request with more is rejected."""
    request_options_max: int = 1_000
    """Maximum length of a request's lists that normally have a few entries: group protocols, state filters, transaction
    markers, quorum partitions, and Raylog's own reports and commands. A request with a longer one is rejected."""
    request_keys_bytes_max: int = 64 * MIB
    """Maximum size of a group id times the number of partitions in a request that stores offsets, because each offset
    is stored with the id. A larger commit gets INVALID_COMMIT_OFFSET_SIZE."""
    answer_bytes_max: int = 256 * KIB
    """Maximum size of the responses buffered for a client that has not read them yet. Above this, the gateway pauses
    reading that client's requests. Every client that reads its responses gets this allowance, however many other
    clients are stalled."""
    fetch_bytes_max: int = 55 * MIB
    """Maximum size of a Fetch response, even if the client asks for more (Kafka's ``fetch.max.bytes``)."""
    fetch_total_bytes_max: int = 256 * MIB
    """Maximum amount of data from the bucket that a gateway holds in Fetch responses that clients have not read yet.
    Above this, each fetch returns only ``gateway.answer_bytes_max``, or one batch."""
    leader_bytes_max: int = 128 * MIB
    """Maximum total size of in-flight requests from a gateway to one leader process. Above this, further batches for
    that leader wait in the gateway, which pauses reading from their connections."""
    recompression_threads: int = 2
    """Number of threads in which a gateway converts batches to their topic's ``compression.type``. When all are
    busy, connections take turns, and the gateway pauses reading from those with a backlog. One more thread validates
    large requests, and another handles batches that expand beyond 8 MiB."""
    recompression_bytes_max: int = 64 * MIB
    """Maximum size to which a batch may expand when a gateway converts it to its topic's ``compression.type``. A larger
    one gets MESSAGE_TOO_LARGE."""
    shared_bytes_max: int = 80 * MIB
    """Size of the shared memory through which a gateway passes large requests to leader processes on the same machine.
    When it is full, requests go through a socket."""
    linked_bytes_max: int = 32 * MIB
    """Maximum total size of in-flight Produce requests for linked topics. Above this, the gateway pauses reading from
    connections that send more, so a slow or unavailable source cluster cannot starve other topics."""
    leader_connect_s_max: float = 2.0
    """Timeout for a gateway's connection attempt to a leader process. After it, the leader is considered unavailable
    and requests for it fail with a retriable error."""
    leader_frame_bytes_max: int = 256 * MIB
    """Maximum size of a response from a leader process. If it is larger, its request gets UNKNOWN_SERVER_ERROR."""
    share_sessions_max: int = 2_000
    """Maximum number of share group members with a share session on one gateway. Additional members get
    SHARE_SESSION_LIMIT_REACHED (Kafka's ``group.share.max.share.sessions``)."""
    subscribed_partitions_max: int = 500_000
    """Maximum number of partitions that a gateway remembers between fetches, summed over its consumers. A consumer that
    does not fit gets no fetch session, and each of its fetches costs CPU time for all of its partitions."""
    plan_s_max: float = 1.0
    """How long a gateway serves a consumer's subsequent fetches from a cached read plan without contacting the leader
    process. The log start and end offsets in those responses can be stale by up to this long."""
    block_cache_bytes: int = 256 * MIB
    """Size of each gateway's cache of records read from the bucket. The oldest entries are evicted first. The gateways
    of a zone share their caches, so the sizes add up."""
    fresh_objects_s: float = 3.0
    """How long a zone's shared cache protects a new slot or upload from eviction by reads of old records. Protected
    objects occupy at most five eighths of the cache."""
    peer_read_s_max: float = 3.0
    """How long a gateway waits for records from the gateway that caches them for the zone. After this timeout, it reads
    them directly from the bucket."""
    tail_copies_bytes: int = 128 * MIB
    """Size of a gateway's cache of the newest batches, which serves the consumers that have caught up. The oldest
    batches are evicted first, and none stays longer than twice ``gateway.plan_s_max``."""
    peer_silence_s_max: float = 1.0
    """A gateway considers another gateway in its zone hung if it gets no response, even to pings, for this long. It
    then reads from the bucket or the leader process instead."""
    peer_pause_s: float = 5.0
    """How long a gateway avoids another gateway in its zone after that gateway fails. Meanwhile, the remaining gateways
    take over its part of the shared cache."""
    peer_response_bytes_max: int = 16 * MIB
    """Maximum size of the responses buffered for another gateway in the zone that has not read them yet. Above this,
    reading of that gateway's requests is paused."""
    metadata_cache_partitions: int = 400_000
    """Number of partitions whose Metadata response entries a gateway caches. A partition counts once for each API
    version that clients use. If only some listeners are load-balanced, they get one half and the rest the other."""
    telemetry_bytes_max: int = MIB
    """Maximum size of a client's telemetry push, both compressed and uncompressed. Larger pushes are rejected (Kafka's
    ``telemetry.max.bytes``)."""
    telemetry_clients_max: int = 16_384
    """Maximum number of clients whose last telemetry push a gateway tracks in order to enforce the push interval. Above
    this, the least recently active client is evicted."""
    client_metrics_max: int = 1_000
    """Maximum number of client telemetry metrics that a gateway exposes. A metric counts once for each subscription.
    Additional metrics are dropped."""
    producers_told_max: int = 20
    """Maximum number of producers that a gateway reports to the controller for ``raylog doctor`` and the console.
    Producers limited by their own settings are reported first, then those with the highest throughput."""
    crossings_max: int = 1_000
    """Maximum number of combinations of client id, topic and cause for which a gateway tracks cross-zone traffic.
    Additional traffic is summed by cause."""
    crossings_reported_max: int = 20
    """Maximum number of cross-zone traffic entries (client id, topic and cause) that a gateway reports individually for
    ``raylog doctor`` and the console. The rest are summed by cause."""
    redirect_window_s: float = 600.0
    """For how long after a routing change a gateway redirects clients, and holds batches to keep their order. The
    default is twice the clients' metadata refresh interval. A value of 1 or less turns both off."""
    shed_busy_min: float = 0.7
    """A gateway closes connections to shed load only if it is busy for more than this share of the time. A value of 1
    or more turns that off."""
    shed_connections_max: int = 200
    """Maximum number of connections that a gateway closes after each load report, if it is much busier than others at
    the same address."""
    client_zones_max: int = 20_000
    """Maximum number of clients whose zone a gateway caches. The least recently seen client is evicted, and its zone is
    looked up again when it returns."""
    close_s_max: float = 5.0
    """How long a gateway that is shutting down waits for in-flight requests to complete."""
    audit_queue_bytes_max: int = 16 * MIB
    """Maximum size of the audit records of administrative changes that wait to be written. Above half of this, the
    gateway rejects further changes."""
    audit_category_bytes_max: int = 4 * MIB
    """Maximum size of the waiting audit records in each other category, such as denials, and of each category's table
    of repeated events. The busiest source's records are dropped and counted first."""
    audit_wait_s_max: float = 10.0
    """How long an administrative change waits for its audit record to become durable before the gateway rejects it."""
    audit_interval_s: float = 60.0
    """The interval over which repeated events, such as denials, are combined into one audit record."""
    audit_kinds_max: int = 200
    """Maximum number of distinct denials, and of distinct authentication failures, that are recorded per principal and
    interval. Further events are only counted."""
    straggler_s_max: float = 4.0
    """How long one leader process may hold up the responses of others to the same client. Fetches then fail with a
    retriable error. So do offset lookups and an idempotent producer's batches if the leader misses a ping."""
    upload_stall_s: float = 10.0
    """An upload to the bucket counts as stalled after this long. Batches with ``raylog.produce.path=auto`` then go
    directly to their leader processes until it succeeds."""
    upload_gather_s_max: float = 0.05
    """How long the gateway that writes a node's upload waits for the batches of the node's other gateways. A gateway
    that is late writes its own upload. If that recurs, it does so for ``gateway.peer_pause_s``."""
    upload_sibling_s_max: float = 2.0
    """How long a gateway waits for another gateway of its node to upload its batches. It then uploads them itself."""
    upload_sibling_bytes_max: int = 64 * MIB
    """Maximum size of the batches that a gateway holds in order to upload them for its node's other gateways. Above
    this, those gateways write their own uploads."""
