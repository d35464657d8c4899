"""Writes docs/limits.md from the limits themselves: ``python -m raylog.cli.limits_page``.

A limit's text is the docstring under its field in ``raylog.model.limits``. ``_TURNED`` names those that operators change.
"""

import ast
import inspect
from collections.abc import Iterator
from dataclasses import fields
from pathlib import Path
from typing import Final

from raylog.model import limits

DOCUMENT: Final = Path(__file__).parents[2] / "docs" / "limits.md"

_INTRODUCTION: Final = """\
# Limits

`python -m raylog.cli.limits_page` writes this page from the source.

Every queue, cache and buffer has a limit, at which senders wait. Nothing is dropped and nothing grows.

## What clients notice at the limits

- **The bucket cannot be reached, file or zones WAL.** Clients go on until the WAL's `capacity` is used up. What has no room in
  memory (`leader.unflushed_bytes_max`) is read back from the WAL. Then producers wait, and get REQUEST_TIMED_OUT after their
  own timeout. So give the WAL room for all that is written during an outage.
- **The bucket cannot be reached, object WAL.** Producers wait in the same way. Their records become durable later, or are lost
  with the leader, like those of any request without an answer.
- **The disk of a bucket in a folder is full.** Producers wait, and all else works: 5 % of the disk is kept back for that, but
  32 MiB at least and 1 GiB at most.
- **The WAL's disk is full** (ENOSPC, EDQUOT), or has only as much left. Producers wait once the spare segments are full. After
  any other disk error the leader ends, because nobody knows then what the disk has.
- **A consumer does not read its answers.** Its requests are not read either. Once `gateway.fetch_total_bytes_max` is used up,
  it is disconnected after 10 s.
- **A client exceeds its quota.** Its answers say how long it has to wait, and its requests are not read for that time.

These limits count the bytes of records. Each batch takes about 500 bytes more of its leader's memory, so records of 100 bytes
that arrive one by one take four times what is counted.

**Fixed bounds**: a group gives out 10,000 member ids that nobody uses yet (then GROUP_MAX_SIZE_REACHED), and its coordinator
appends 4 MiB at once. A partition remembers 100,000 idempotent producers, and forgets the idlest. While a file WAL rests, 64
MiB wait for slots. Leaders keep 20,000 templates of answers. The controller writes one slot at a time, while up to 1,000 calls
wait. An index takes 64 bytes for each run of `leader.plan_run_bytes_max`.

## WAL classes

These are parameters of a class's URL, as in `--wal fast=file:///mnt/ebs?capacity=16GiB`.

| parameter | of | default | what it sets |
|---|---|---:|---|
| `capacity` | file, zones | 8 GiB | the size of one leader's WAL. When it is full, producers wait for the bucket |
| `segment` | file | 64 MiB | the size of a segment |
| `flush_interval_ms` | file, zones | 10,000 ms, 3,000 ms | how long records are in the WAL before they go to the bucket |
| `flush_bytes` | file, zones | 64 MiB | as many bytes go to the bucket sooner |
| `inline_commit_ms` | file | 2 ms | longer commits run in a thread of their own |
| `inline_commit_bytes` | file | 128 KiB | so do larger ones |
| `interval_ms` | object | 250 ms | one slot is written in this time, [on average](cost.md#requests-of-an-object-wal) |
| `max_bytes` | object | 8 MiB | as many bytes make a slot sooner. While 32 slots wait, producers wait |
| `early_bytes` | object | 32 KiB | so do these, [if producers wait](cost.md#requests-of-an-object-wal) |
| `interval_ms` | zones | 20 ms | each bucket gets an object in this time, [and is paid for it](cost.md#requests-of-a-zones-wal) |

## Limits that operators change

Write them by group and name into the file for `--config`, such as `connections_max = 20000` below `[limits.gateway]`.
"""

_TURNED: Final = frozenset(
    {
        *("gateway.request_bytes_max", "gateway.connections_max", "gateway.connection_idle_s_max"),
        *("gateway.total_bytes_max", "gateway.fetch_bytes_max", "gateway.fetch_total_bytes_max"),
        *("gateway.block_cache_bytes", "gateway.share_sessions_max", "gateway.client_metrics_max"),
        *("leader.unflushed_bytes_max", "leader.tail_cache_bytes", "leader.group_lags_max"),
        *("controller.topic_partitions_max", "controller.leader_silence_s_max"),
        *("balance.leader_bytes_max", "balance.moves_max", "balance.rest_s"),
        *("scaling.use", "scaling.up_s", "scaling.down_s", "scaling.kept_s"),
        *("compaction.segment_bytes", "compaction.cleaning_bytes", "compaction.cleaning_keys_max"),
        *("garbage.grace_s", "garbage.interval_s", "log.trim_grace_s"),
        *("links.copy_bytes_max", "links.quiet_s", "links.hold_s_max"),
    }
)

_OTHERS: Final = """\
## All others

They are set in the same way, and seldom need to be. `raylog/model/limits.py` says of each what happens at it.
"""

_GROUPS: Final = tuple(field.name for field in fields(limits.Limits))


def document() -> str:
    """The whole page."""
    lines = [_INTRODUCTION, "| limit | default | what it limits, and what happens at it |", "|---|---:|---|"]
    lines += [f"| `{name}` | {value} | {text} |" for name, value, text in _all() if name in _TURNED]
    lines += ["", _OTHERS]
    for group in _GROUPS:
        others = [
            f"`{name}` {value}" for name, value, _ in _all() if name.startswith(f"{group}.") and name not in _TURNED
        ]
        lines += [f"- {', '.join(others)}"]
    return "\n".join((*lines, ""))


def _all() -> Iterator[tuple[str, str, str]]:
    """Name, default and text of each."""
    for group in _GROUPS:
        defaults = getattr(limits.Limits(), group)
        texts = _docstrings(type(defaults))
        for f in fields(defaults):
            value = _shown(f.name, getattr(defaults, f.name))
            if (there := limits.ON_A_FOLDER.get(f"{group}.{f.name}")) is not None:
                value += f" (bucket in a folder: {_shown(f.name, there)})"
            yield f"{group}.{f.name}", value, texts[f.name].replace("``", "`")


def _docstrings(group: type) -> dict[str, str]:
    """The docstrings under the fields, which Python itself does not keep."""
    body = ast.parse(inspect.getsource(group)).body[0]
    assert isinstance(body, ast.ClassDef)
    texts = {}
    for field, text in zip(body.body, body.body[1:], strict=False):
        if isinstance(field, ast.AnnAssign) and isinstance(field.target, ast.Name) and isinstance(text, ast.Expr):
            assert isinstance(text.value, ast.Constant)
            texts[field.target.id] = " ".join(str(text.value.value).split())
    return texts


def _shown(name: str, value: float) -> str:
    """A default for people, with its unit, which the name says."""
    words = name.split("_")
    if "bytes" in words:
        per = "/s" if "per" in words else ""
        for size, unit in ((limits.MIB, "MiB"), (limits.KIB, "KiB")):
            if value % size == 0:
                return f"{value // size:,} {unit}{per}"
        return f"{value:,} bytes{per}"
    if "ms" in words:
        return f"{value:,} ms"
    if "s" in words:
        return f"{value:,g} s"
    return f"{value:,}"


def main() -> None:
    DOCUMENT.write_text(document(), encoding="utf-8")


if __name__ == "__main__":
    main()
