"""Keeps a start from relaxing, by omission, what the cluster's configuration has required so far.

The configuration is not in the bucket, so each start records the parts whose loss would expose or delete data. Copies
of the bucket carry that record too.

- A broker setting that the configuration omits keeps its recorded value.
- A start that lacks a recorded protection is refused, because the bucket has no certificates with which to restore it.
  The configuration can waive the protection instead.
"""

import math
from collections.abc import Iterator, Mapping
from dataclasses import replace
from typing import Final

from raylog.controller.context import Context
from raylog.controller.metadata.records import RetentionDefaultsSet
from raylog.controller.metadata.state import MetadataState
from raylog.controller.placement.rules import ClusterRules
from raylog.model.acls import Acl
from raylog.model.protections import AUTHENTICATION, RECORDED_AS, Protection, Protections, encode_protections
from raylog.model.runtime.logs import fields
from raylog.model.settings import topic_config
from raylog.model.settings.broker_config import effective, in_force
from raylog.model.settings.broker_config_keys import BROKER_CONFIGS
from raylog.storage.identity import location_of

COMPACTION_SETTINGS: Final = ("cleanup.policy", "delete.retention.ms", "min.compaction.lag.ms")
UNKNOWN_RETENTION: Final = {"log.retention.hours": "-1"}
"""Stands in for the configuration of a release that did not record it. This synonym has the lowest precedence."""

_TOPIC_LIMITS: Final = {"retention.ms": "retention_ms", "retention.bytes": "retention_bytes"}
_BROKER_LIMITS: Final = ("offsets.retention.minutes", "raylog.audit.retention.ms")
_AUDITS: Final = "raylog.audit.enable"
_SYNONYMS: Final[Mapping[str, tuple[str, ...]]] = {
    **{name: tuple(topic_config.TOPIC_CONFIGS[name].synonyms) for name in (*_TOPIC_LIMITS, *COMPACTION_SETTINGS)},
    **{name: (name,) for name in (*_BROKER_LIMITS, _AUDITS)},
}
"""The broker settings that decide each remembered value."""
_ENFORCES_ACLS: Final = "allow.everyone.if.no.acl.found"
"""Remembered only without authentication, where it is what turns the ACLs on. Elsewhere, omitting it denies more."""
_WORDS: Final = {
    Protection.SASL: ("SASL", "--sasl", "--no-sasl"),
    Protection.CLIENT_CERTIFICATES: ("client certificates", "--tls-client-ca FILE", "--no-tls-client-ca"),
    Protection.TLS: ("TLS", "--tls-certificate FILE", "--no-tls"),
}
"""Each protection's name, the option that enables it, and the option that waives it."""


def lacking_protections(original: MetadataState, own: Protections) -> frozenset[Protection]:
    """Return the protections that ``original`` requires, and that ``own`` neither has nor waives."""
    return _required(original, own.present) - own.present - own.waived


def _required(original: MetadataState, present: frozenset[Protection]) -> frozenset[Protection]:
    """Without a record, a cluster with users or ACLs needs SASL, unless ``present`` has another authentication."""
    if original.protections is not None:
        return original.protections
    return frozenset({Protection.SASL} if original.requires_authentication and not present & AUTHENTICATION else ())


def remembered_by_copy(then: MetadataState, now: MetadataState, source_url: str) -> RetentionDefaultsSet:
    """Return the record with which a branch or backup of the state ``then`` begins. It also has the protections and the
    audit log that its source has gained since, because those now guard the same records."""
    configs, gained, added = then.retention_defaults.configs, now.protections, {}
    if gained is None and not then.requires_authentication:
        gained = _required(now, frozenset())
    if gained:
        added[RECORDED_AS] = encode_protections(_required(then, gained) | gained)
    if effective(now.retention_defaults.broker_configs or {}).raylog_audit_enable:
        added[_AUDITS] = "true"
    if added:
        configs = (UNKNOWN_RETENTION if configs is None else configs) | added
    return RetentionDefaultsSet(bucket=then.retention_defaults.bucket or location_of(source_url), configs=configs)


def guarding_acls(primary: MetadataState, own: MetadataState, rules: ClusterRules) -> tuple[Acl, ...]:
    """Return the primary's ACLs if they must already guard a standby cluster's topics.

    A standby otherwise enforces only its own ACLs. That is unsafe if it allows what has no ACL, or if the primary has
    ACLs without authentication.
    """
    is_open = not (primary.requires_authentication or rules.protections.present & AUTHENTICATION)
    settings = in_force(primary.retention_defaults.broker_configs or {}, primary.broker_configs, {}) if is_open else {}
    allows_by_default = effective(settings | rules.merged_broker_configs(own)).allow_everyone_if_no_acl_found
    return tuple(primary.acls) if allows_by_default else ()


def protection_error(original: MetadataState, own: Protections, subject: str) -> str | None:
    """Return an error message if ``own`` would drop a protection of ``original``, which it calls ``subject``."""
    lacking = lacking_protections(original, own)
    if not lacking:
        return None
    names, enabling, waiving = zip(*(words for each, words in _WORDS.items() if each in lacking), strict=True)
    fact = "has users or ACLs" if original.protections is None else f"requires {' and '.join(names)}"
    return (
        f"{subject} {fact}, but this start has no {' or '.join(names)}: add {' '.join(enabling)} or the cluster's "
        f"--config, or add {' '.join(waiving)} to serve its data without that protection."
    )


def inherited_settings(recorded: Mapping[str, str], own: Mapping[str, str], *, is_copy: bool) -> dict[str, str]:
    """Return the ``recorded`` broker settings that stay in effect because the configuration ``own`` omits them.

    A copy takes no limit that keeps less than the default, because an old backup would lose its records at once.
    """
    return {
        synonym: recorded[synonym]
        for name, synonyms in _SYNONYMS.items()
        if own.keys().isdisjoint(synonyms) and not (is_copy and _extent(name, recorded) < _extent(name, {}))
        for synonym in synonyms
        if synonym in recorded
    }


def _extent(name: str, configs: Mapping[str, str]) -> float:
    """Return how much a limit keeps under these broker settings, or 0 if the setting is not a limit."""
    if name in _TOPIC_LIMITS:
        limit: int = getattr(topic_config.effective({}, configs), _TOPIC_LIMITS[name])
    else:
        limit = int(configs.get(name) or BROKER_CONFIGS[name].default or 0) if name in _BROKER_LIMITS else 0
    return math.inf if limit < 0 else limit


def inherit_settings(context: Context, recorded: Mapping[str, str], *, is_copy: bool) -> None:
    """Put into effect the ``recorded`` broker settings that the configuration omits."""
    rules = context.rules
    inherited = inherited_settings(recorded, rules.broker_configs, is_copy=is_copy)
    if _ENFORCES_ACLS not in rules.broker_configs:
        inherited |= _acl_switch(recorded, rules.protections)
    if inherited:
        context.log.warning(
            "keeping recorded broker settings that the configuration omits: name them there to change them",
            extra=fields(settings=" ".join(f"{name}={value}" for name, value in inherited.items())),
        )
        context.rules = replace(rules, broker_configs=inherited | rules.broker_configs)


def record_configuration(context: Context, protections: frozenset[Protection]) -> None:
    """Write the remembered broker settings and ``protections`` to the metadata log, if they have changed."""
    own = context.rules.broker_configs
    configs = dict(_remembered(own)) | _acl_switch(own, context.rules.protections)
    configs[RECORDED_AS] = encode_protections(protections)
    record, metadata = RetentionDefaultsSet(bucket=location_of(context.store.url), configs=configs), context.metadata
    if record != metadata.planned.retention_defaults:
        metadata.submit([record])


def _acl_switch(configs: Mapping[str, str], own: Protections) -> dict[str, str]:
    is_switch = _ENFORCES_ACLS in configs and not own.present & AUTHENTICATION
    return {_ENFORCES_ACLS: configs[_ENFORCES_ACLS]} if is_switch else {}


def _remembered(configs: Mapping[str, str]) -> Iterator[tuple[str, str]]:
    return ((name, configs[name]) for synonyms in _SYNONYMS.values() for name in synonyms if name in configs)
