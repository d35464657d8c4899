"""The limits of the controller, its balancer and autoscaling."""

from dataclasses import dataclass

from raylog.model.limits.units import KIB, MIB

_CALLERS_USUAL = 1_000


def stretch(callers: int) -> float:
    """Return the factor by which to lengthen the interval of a periodic call to the controller, when ``callers``
    processes make that call. It is 1 for up to 1,000 callers, and grows in proportion beyond that.

    The controller is a single process, and thousands of callers at the configured interval would saturate it.
    """
    return max(1.0, callers / _CALLERS_USUAL)


@dataclass(frozen=True, slots=True, kw_only=True)
class ControllerLimits:
    """The controller's timeouts, and limits on the metadata that a request may create."""

    client_zones_max: int = 200_000
    """Maximum number of clients whose zone the controller tracks for all gateways. The least recently seen client is
    evicted, and may be assigned a different zone when it returns."""
    poll_s_max: float = 30.0
    """Maximum duration of a long poll for the routing table. The controller then responds even if nothing has
    changed."""
    leader_poll_s_max: float = 3.0
    """Maximum duration of a leader process's long poll for its assignments. Each new poll acts as a heartbeat, and
    gateways send theirs at this interval too. Above 1,000 leaders or gateways, this limit and
    ``controller.leader_silence_s_max`` scale with their number."""
    leader_silence_s_max: float = 10.0
    """A leader process, gateway or controller is restarted if it has sent no heartbeat for this long, and its event
    loop does not respond. A leader gets another second per 2,000 of its partitions. Raise this before you stop a role
    in a debugger."""
    offer_s_max: float = 2.0
    """During a partition move, how long the current leader process waits for the next one to prefetch the handover.
    After this timeout, the move continues if the next one responds within half as long, and otherwise waits for it."""
    topic_partitions_max: int = 10_000
    """Maximum number of partitions per topic. Requests for more fail with INVALID_PARTITIONS."""
    cluster_partitions_max: int = 500_000
    """Maximum number of partitions in the cluster. Above this, no topic can be created, extended, restored or linked,
    and requests fail with POLICY_VIOLATION. Existing topics, internal topics and a standby cluster's copies are not
    affected. A partition takes about 7 KiB, summed over the controller, its leader process and one gateway."""
    node_dedicated_max: int = 64
    """Maximum number of partitions with ``raylog.leader=dedicated``, for each node of the cluster. Each has a process
    of over 100 MiB. A request for more gets POLICY_VIOLATION."""
    request_partitions_max: int = 100_000
    """Maximum number of partitions that one request may create, unless ``controller.topic_partitions_max`` is higher. A
    request for more creates none, and gets POLICY_VIOLATION, as it does in Kafka above 10,000."""
    acl_matches_max: int = 100_000
    """Maximum number of matches of all filters in a DeleteAcls request, unless the cluster has more ACLs. A request
    with more, or with 50 times as many ACLs to compare, deletes none and gets POLICY_VIOLATION."""
    checkpoint_slots: int = 500
    """The controller checkpoints the metadata log after this many slots. Above 50,000 partitions, the interval grows
    in proportion to their number."""
    task_worker_s_max: float = 3600.0
    """A Ray worker that runs background tasks is no longer kept after this time. Arrow's allocator retains up to a few
    hundred MiB in a process that has written tables for long."""
    launch_retry_s: float = 1.0
    """Backoff before the controller retries starting a leader process."""
    upgrade_wait_s: float = 30.0
    """How long the first start on a bucket with an older metadata version waits before it raises that version. A
    cluster that is still running needs up to 10 s to notice the start, and then restarts its controller and reclaims
    the bucket, in which case the new cluster shuts down."""


@dataclass(frozen=True, slots=True, kw_only=True)
class BalanceLimits:
    """Limits on load-based partition moves between leader processes: see docs/internals/scaling.md.

    The broker settings ``auto.leader.rebalance.enable`` and ``leader.imbalance.*`` control whether balancing is
    enabled, how often it runs, and how much imbalance it tolerates.
    """

    report_s: float = 10.0
    """Interval at which a leader process measures the load of its partitions. It sends the result with its next poll of
    the controller."""
    half_life_s: float = 30.0
    """Half-life of the moving average of load: a sample of this age has half the weight of a new one."""
    leader_bytes_max: int = 384 * MIB
    """Capacity of a leader process, in weighted bytes per second (bytes in and out, plus 8 KiB per request). Load above
    this is moved to leaders with spare capacity."""
    gateway_use_max: float = 0.8
    """Mean utilisation of a broker's gateways above which clients are sent to less busy brokers of its zone."""
    move_bytes_min: int = 256 * KIB
    """Minimum load, in weighted bytes per second, that makes a partition worth moving. A leader process whose excess
    load is smaller is not rebalanced."""
    move_partitions_min: int = 10
    """The balancer tolerates a leader process whose partition count differs from the mean by up to this number."""
    moves_max: int = 50
    """Maximum number of concurrent partition moves. The balancer starts further moves as these finish."""
    rest_s: float = 300.0
    """Cooldown after any move of a partition, manual or automatic, before the balancer moves it again. After an
    automatic move, it ends early if a leader process joins an overloaded cluster. Also the time for which a
    broker's load must stay low before the clients that were sent elsewhere return."""
    move_s_max: float = 120.0
    """The balancer cancels a partition move that has not begun within this time because the target leader process has
    not started."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ScalingLimits:
    """Limits of autoscaling: see docs/internals/scaling.md.

    The broker settings ``raylog.scaling.nodes.min`` and ``raylog.scaling.nodes.max`` enable autoscaling and bound the
    cluster size.
    """

    use: float = 0.0
    """Target utilisation for autoscaling, as a fraction of the leader processes' total capacity, of one CPU per
    process, and of the nodes' CPUs. If unset (0), it leaves room for the loss of a zone: about 0.57 with three zones
    and 0.43 with two. With one zone, it is 0.5."""
    band: float = 0.1
    """Autoscaling tolerance. The cluster does not grow while utilisation is within this fraction of the target. With
    one zone, or if ``scaling.use`` is set, it does not shrink either."""
    up_s: float = 15.0
    """How long the load must require more nodes before the controller requests them."""
    down_s: float = 300.0
    """How long nodes must be unneeded before the controller drains and releases them. If the load has recently
    returned after a dip, this delay extends up to threefold, but not beyond 15 minutes."""
    kept_s: float = 1800.0
    """A node drained by autoscaling returns to service if Ray has not removed it within this time. Set it higher than
    Ray's idle timeout."""
    zone_wait_s: float = 600.0
    """If Ray has not added a node in the requested zone within this time, the controller asks the other zones
    instead for an hour."""
    look_s: float = 5.0
    """Interval at which the controller checks the load and renews its request to Ray's autoscaler."""
