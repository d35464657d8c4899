"""Resolves, alters and describes a cluster's broker settings.

As in Kafka, a value can be set cluster-wide or for one broker. Raylog applies settings to the whole cluster, so a
per-broker value takes effect on all brokers.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final, cast

from raylog.model.acls import Acl, Authorizer
from raylog.model.admin import ConfigChange
from raylog.model.errors import InvalidError
from raylog.model.ids import BrokerId, broker_named
from raylog.model.settings.broker_config_keys import BROKER_CONFIGS, THROTTLES, find, is_acted_on, known
from raylog.model.settings.config_key import ConfigEntry, ConfigKey, ConfigSource, apply_changes, entry

OwnConfigs = Mapping[tuple[BrokerId, str], str]
"""Per-broker overrides, keyed by broker and setting name, with the most recent last."""


@dataclass(frozen=True, slots=True, kw_only=True)
class BrokerConfig:
    """Typed values of the broker settings used by gateways and the controller. The group coordinator parses its
    settings separately."""

    allow_everyone_if_no_acl_found: bool
    auto_create_topics_enable: bool
    auto_leader_rebalance_enable: bool
    connections_max_reauth_ms: int
    controller_quota_window_num: int
    controller_quota_window_size_seconds: int
    default_replication_factor: int
    delete_topic_enable: bool
    leader_imbalance_check_interval_seconds: int
    leader_imbalance_per_broker_percentage: int
    num_partitions: int
    offsets_topic_replication_factor: int
    producer_id_expiration_ms: int
    quota_window_num: int
    quota_window_size_seconds: int
    raylog_audit_enable: bool
    raylog_audit_required: bool
    raylog_audit_retention_ms: int
    raylog_controller_standby_enable: bool
    raylog_leader_idle_ms: int
    raylog_price_between_zones_gib: float
    raylog_price_reads_1000: float
    raylog_price_writes_1000: float
    raylog_producer_brokers: int
    raylog_scaling_nodes_max: int
    raylog_scaling_nodes_min: int
    raylog_zone_subnets: tuple[str, ...]
    sasl_oauthbearer_clock_skew_seconds: int
    sasl_oauthbearer_expected_audience: tuple[str, ...]
    sasl_oauthbearer_expected_issuer: str
    sasl_oauthbearer_jwks_endpoint_refresh_ms: int
    sasl_oauthbearer_jwks_endpoint_retry_backoff_max_ms: int
    sasl_oauthbearer_jwks_endpoint_retry_backoff_ms: int
    sasl_oauthbearer_jwks_endpoint_url: str
    sasl_oauthbearer_sub_claim_name: str
    ssl_principal_mapping_rules: str
    super_users: str
    transaction_state_log_replication_factor: int

    def authorizer(self, acls: Iterable[Acl]) -> Authorizer:
        return Authorizer(acls, super_users=self.super_users, allows_by_default=self.allow_everyone_if_no_acl_found)


_FIELDS: Final = {
    name.replace(".", "_"): name
    for name in BROKER_CONFIGS
    if name.replace(".", "_") in BrokerConfig.__dataclass_fields__
}


def effective(overrides: Mapping[str, str]) -> BrokerConfig:
    """Return the typed broker settings, taking each from ``overrides`` or else from its default. Raises InvalidError
    for an invalid value."""
    values = {}
    for field, name in _FIELDS.items():
        key = BROKER_CONFIGS[name]
        values[field] = key.parse(overrides.get(name, cast(str, key.default)))
    return BrokerConfig(**values)  # type: ignore[arg-type]


def of_broker(own: OwnConfigs, broker: str) -> dict[str, str]:
    """Return the dynamic settings that were set for one specific broker. ``broker`` is the broker id as a string, as in
    a config request; an alias (virtual id) of the broker works too."""
    named = broker_named(broker)
    return {name: value for (broker_id, name), value in own.items() if broker_id == named}


def in_force(file: Mapping[str, str], cluster: Mapping[str, str], own: OwnConfigs) -> dict[str, str]:
    """Return the broker settings that apply to the whole cluster, without defaults. Dynamic cluster-wide values
    override the configuration file, and per-broker values (``own``) override both.

    A per-broker value applies to all brokers, and is included only if the setting has an effect in Raylog. If several
    brokers have a value for the same setting, the most recent wins.
    """
    return {**file, **cluster, **{name: value for (_, name), value in own.items() if is_acted_on(name)}}


def validate(configs: Mapping[str, str], *, at_start: bool = False) -> dict[str, str]:
    """Validate broker settings, and return a copy. Set ``at_start`` if they come from the configuration file, which may
    also contain settings that cannot be changed dynamically.

    Raises InvalidError for an unknown name, an invalid value, or a setting that cannot be set in that way.
    """
    for name, value in configs.items():
        key = known(name)
        if not (key.dynamic or (at_start and key.at_start)):
            how = "can only be set in the configuration file" if key.at_start else "is read-only: remove it"
            raise InvalidError(f"The broker setting {name} {how}.")
        if at_start:
            key.parse(value)
        else:
            key.check_stored(value)
    return dict(configs)


def altered(current: Mapping[str, str], changes: Sequence[ConfigChange]) -> dict[str, str]:
    """Return the cluster's or one broker's settings after IncrementalAlterConfigs (KIP-339). Raises InvalidError if a
    changed value is invalid."""
    after = apply_changes(known, current, changes)
    validate({name: value for name, value in after.items() if current.get(name) != value})
    return after


def describe(own: Mapping[str, str], cluster: Mapping[str, str], facts: Mapping[str, str]) -> list[ConfigEntry]:
    """Return a broker's DescribeConfigs entries. ``own`` holds the per-broker overrides, ``cluster`` the cluster-wide
    ones, and ``facts`` the static values of this node and process."""
    names = {*BROKER_CONFIGS.keys() - THROTTLES, *own, *cluster, *facts}
    keys = [key for name in sorted(names) if (key := find(name)) is not None]
    sources = {
        ConfigSource.DYNAMIC_BROKER: own,
        ConfigSource.DYNAMIC_DEFAULT_BROKER: cluster,
        ConfigSource.STATIC_BROKER: facts,
    }
    return [_entry(key, sources) for key in keys]


def describe_cluster_defaults(cluster: Mapping[str, str]) -> list[ConfigEntry]:
    """Return the DescribeConfigs entries for the empty broker name: only the cluster-wide overrides."""
    keys = [key for name in sorted(cluster) if (key := find(name)) is not None]
    return [_entry(key, {ConfigSource.DYNAMIC_DEFAULT_BROKER: cluster}) for key in keys]


def _entry(key: ConfigKey, sources: Mapping[ConfigSource, Mapping[str, str]]) -> ConfigEntry:
    return entry(key, ((key.name, values, source) for source, values in sources.items()), read_only=not key.dynamic)
