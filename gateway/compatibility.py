"""Generates docs/compatibility.md from the handlers and the settings tables: ``python -m gateway.compatibility``."""

import textwrap
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Final

from raylog.gateway.handlers import served_apis
from raylog.gateway.kafka_apis import KAFKA_APIS
from raylog.gateway.registry import Api, ApiTable
from raylog.model.settings.broker_config_keys import BROKER_CONFIGS
from raylog.model.settings.config_key import ConfigKey, Effect
from raylog.model.settings.topic_config import TOPIC_CONFIGS

DOCUMENT: Final = Path(__file__).resolve().parents[1] / "docs" / "compatibility.md"

_INTRODUCTION = """\
# Compatibility with Apache Kafka 4.4

This page lists the Kafka APIs and settings that Raylog supports. Clients need no special configuration. The page is
generated from the source by `python -m gateway.compatibility`.

- **Replication.** The bucket replicates the data, so Raylog accepts any replication factor. Clients see that many
  replicas (at most 32), all in sync. If there are fewer brokers than replicas, some brokers are listed more than once,
  which [limits `kafka-reassign-partitions`](clients.md). `acks=1` and `acks=all` both mean that the record is durable
  in the topic's write-ahead log (WAL).
- **Request timeouts.** In Kafka, the timeout of Produce and DeleteRecords limits only the wait for replicas, not the
  local write. Raylog therefore allows at least 1 s for its durable write, and 30 s if the timeout is zero or negative.
  Raylog executes CreateTopics and other controller requests even with a timeout of zero, whereas KRaft responds with
  REQUEST_TIMED_OUT.
- **Coordinator changes.** While a group's coordinator fails over or moves, OffsetFetch returns
  COORDINATOR_LOAD_IN_PROGRESS. After NOT_COORDINATOR, librdkafka would never read its newly assigned partitions. Only a
  gateway that is cut off from other nodes returns that error, to send clients to another broker.
- **Large offset commits.** An OffsetCommit is applied in slices of up to 500 partitions, so a rebalance or failover
  can fail only some of its partitions. In a group with 2,000 offsets or more, an unchanged offset is written to
  `__consumer_offsets` only every ten minutes, unless `offsets.retention.minutes` is below a day. Its commit time can be
  that much too old, so offsets expire ten minutes later for as long as the group is that large.
- **Throttling.** The throttle time in a response is 0 unless the client exceeds its quota (KIP-219). If clients send
  faster than the cluster can write, Raylog applies backpressure by reading their connections more slowly.
- **Unsupported requests.** As in Kafka, a request for an unsupported API or version closes the connection. ApiVersions
  always gets a response (KIP-511).
- **Message formats.** Record batches in the formats v0 and v1 are rejected with UNSUPPORTED_FOR_MESSAGE_FORMAT.
- **Produce versions.** As in Kafka 4, Produce is served from version 3 but advertised from version 0, because
  librdkafka requires that (KAFKA-18659).
"""

DIFFERENT_FROM_KAFKA: Final = frozenset(
    {
        *("segment.bytes", "segment.ms"),
        *("auto.leader.rebalance.enable", "leader.imbalance.check.interval.seconds"),
        *("leader.imbalance.per.broker.percentage", "group.consumer.regex.refresh.interval.ms", "quota.window.num"),
        *("default.replication.factor", "offsets.topic.replication.factor", "transaction.state.log.replication.factor"),
        *("allow.everyone.if.no.acl.found", "super.users", "connections.max.reauth.ms", "ssl.principal.mapping.rules"),
        *("sasl.oauthbearer.allow.unverified.audience", "sasl.oauthbearer.allow.unverified.issuer"),
        *("sasl.oauthbearer.jwks.endpoint.url", "sasl.oauthbearer.jwks.endpoint.refresh.ms"),
    }
)
"""Kafka settings that behave differently in Raylog. The page describes them in full, like Raylog's own settings."""

_BROKER_SETTINGS = """\
## Broker settings

Broker settings apply to the whole cluster. Set them with `kafka-configs`, or in the `broker` table of the configuration
file. [Listeners](guides/listeners.md), TLS and authentication can be set only in the
[configuration](configuration.md).
"""


def document(served: ApiTable) -> str:
    """Return the Markdown text of docs/compatibility.md."""
    blocks = (_INTRODUCTION, *_apis(served), *_topic_settings(), *_broker_settings())
    return "\n".join(map(_wrap, blocks))


def _wrap(block: str) -> str:
    """Wrap a generated paragraph or list item. Table rows and multi-line blocks are returned unchanged."""
    if block.startswith("|") or "\n" in block:
        return block
    indent = "  " if block.startswith("- ") else ""
    return textwrap.fill(block, 120, subsequent_indent=indent, break_long_words=False, break_on_hyphens=False)


def _apis(served: ApiTable) -> Iterator[str]:
    yield from (
        "## Supported APIs",
        "",
        "Raylog supports every Kafka 4.4 version and feature of these APIs, listed as name, key and versions:",
        "",
    )
    yield ", ".join(_title(api) for api in served.values() if not api.left_out) + "."
    yield from ("", "These APIs are supported with exceptions:", "", "| API | Not supported |", "|---|---|")
    yield from (f"| {_title(api)} | {api.left_out} |" for api in served.values() if api.left_out)
    yield from ("", "## Unsupported APIs", "", "| API | Reason |", "|---|---|")
    unserved = _grouped((api.unserved, f"{api.name} ({api.key})") for api in KAFKA_APIS if api.key not in served)
    yield from (f"| {', '.join(apis)} | {why} |" for why, apis in unserved.items())
    yield ""


def _title(api: Api) -> str:
    versions = str(api.min_version) if api.min_version == api.max_version else f"{api.min_version}-{api.max_version}"
    return f"{api.name} ({api.key}) {versions}"


def _topic_settings() -> Iterator[str]:
    keys = TOPIC_CONFIGS.values()
    yield from ("## Topic settings", "", "Unknown settings are rejected with INVALID_CONFIG.", "")
    yield from _acting(key for key in keys if key.effect is Effect.ACTS)
    yield from _without_effect(keys)


def _broker_settings() -> Iterator[str]:
    keys = BROKER_CONFIGS.values()
    acting = [key for key in keys if key.effect is Effect.ACTS]
    defaults = {key.synonyms[0]: key.name for key in TOPIC_CONFIGS.values() if key.synonyms}
    yield _BROKER_SETTINGS
    yield from _acting(key for key in acting if key.dynamic and key.name not in defaults)
    yield "**Broker-level defaults for topic settings:**"
    yield ", ".join(f"`{key.name}` for `{defaults[key.name]}`" for key in acting if key.name in defaults) + "."
    yield from ("", "### Set only in the configuration file", "")
    yield from _acting(key for key in acting if key.at_start)
    facts = ", ".join(f"`{key.name}`" for key in acting if not key.dynamic and not key.at_start)
    yield from (
        "### Other broker settings",
        "",
        f"**Read-only.** DescribeConfigs returns the values and documentation of these settings: {facts}.",
        "",
    )
    yield from _without_effect(keys)


def _acting(keys: Iterable[ConfigKey]) -> Iterator[str]:
    found = list(keys)
    others = [key for key in found if key.name in DIFFERENT_FROM_KAFKA or key.name.startswith("raylog.")]
    yield from ("| Setting (Raylog-specific, or different from Kafka) | Default | Meaning |", "|---|---|---|")
    yield from (f"| `{key.name}` | {key.default or ''} | {key.doc} |" for key in others)
    yield from ("", "**Same as in Kafka**, with the default in brackets:")
    yield ", ".join(f"`{key.name}` ({key.default or 'none'})" for key in found if key not in others) + "."
    yield ""


def _without_effect(keys: Iterable[ConfigKey]) -> Iterator[str]:
    yield from (
        "**Accepted but ignored.** These settings are stored and reported, with Kafka's defaults, but have no effect:",
        "",
    )
    reasons = _grouped((key.doc, f"`{key.name}`") for key in keys if key.effect is not Effect.ACTS)
    yield from (f"- {why[0].upper()}{why[1:].removesuffix('.')}: {', '.join(names)}." for why, names in reasons.items())
    yield ""


def _grouped(pairs: Iterable[tuple[str, str]]) -> dict[str, list[str]]:
    """Group the values of (key, value) pairs by key."""
    found: dict[str, list[str]] = {}
    for first, second in pairs:
        found.setdefault(first, []).append(second)
    return found


def main() -> None:
    DOCUMENT.write_text(document(served_apis()), encoding="utf-8")


if __name__ == "__main__":
    main()
