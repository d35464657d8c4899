"""The API of the group pages: lag and its causes, offset resets, and listing and resending dead letters.

The modules that decode records use a lot of memory, so they are imported on first use.
"""

from collections.abc import Callable
from typing import Any, Final

from raylog.client.group_moves import move, planned_moves
from raylog.client.groups import Group, by_name, delete_groups, description, no_group, positions_of, rows_of
from raylog.client.times import time_resembling
from raylog.console.group_pace import (
    OffsetSample,
    is_stalled,
    keeps_up,
    letters_verdict,
    pace_of,
    reasons,
    sample_offsets,
    verdict,
    with_sample,
)
from raylog.console.registry import ApiRequest, Page, handles
from raylog.model.errors import InvalidError
from raylog.model.runtime.clock import SystemClock

PAGE = Page(name="groups", title="Groups", order=40)

_CLOCK: Final = SystemClock()
_CACHE_TTL_S: Final = 4.0
_SAMPLE_INTERVAL_S: Final = 2.0
_SLOW_SAMPLE_FACTOR: Final = 10
"""The cache keeps a slow result for several times as long as it took, which delays the next sample."""
_LETTERS: Final = 100
_LETTERS_TTL_S: Final = 10.0


@handles("GET", "/groups")
def groups(request: ApiRequest) -> Any:
    """Return one page of groups, sorted by time lag unless the query selects another order."""
    found = request.cache.get("groups-list", _CACHE_TTL_S, lambda _: rows_of(request.cluster))
    orders: dict[str, Callable[[dict[str, Any]], Any]] = {
        "name": lambda row: row["group"].lower(),
        "lag": lambda row: row["lag"] or 0,
        "age": lambda row: row["lag_seconds"] or 0,
    }
    search = request.query.get("search", "").lower()
    rows = sorted((row for row in found if search in row["group"].lower()), key=lambda row: row["group"])
    request.sort(rows, orders, "age")
    return request.page(rows)


@handles("GET", "/groups/{group}")
def group(request: ApiRequest) -> Any:
    """Return a group's members and offsets, with a diagnosis of its lag and the count of its dead letters."""
    found, samples = request.cache.get(
        f"group {request.names['group']}", _SAMPLE_INTERVAL_S, lambda before: _describe_and_sample(request, before)
    )
    pace = pace_of(samples)
    found = found | {"letters": _pending_letters(request) if found["protocol"] == "share" else None}
    return {
        **found,
        "verdict": verdict(found, pace) + letters_verdict(found["letters"]),
        "keeps_up": keeps_up(found),
        "is_stalled": is_stalled(found, pace),
        "reasons": list(reasons(found, pace)),
        "read_rate": None if pace is None else pace.read,
        "write_rate": None if pace is None else pace.written,
    }


def _pending_letters(request: ApiRequest) -> dict[str, Any] | None:
    from raylog.console.pending_letters import pending_letters

    name = request.names["group"]
    return request.cache.get(f"letters {name}", _LETTERS_TTL_S, lambda _: pending_letters(request.cluster, name))


def _describe_and_sample(
    request: ApiRequest, before: tuple[dict[str, Any], list[OffsetSample]] | None
) -> tuple[dict[str, Any], list[OffsetSample]]:
    begun_s = _CLOCK.monotonic()
    found = description(request.cluster, _requested_group(request))
    samples = [] if before is None else before[1]
    now_s = _CLOCK.monotonic()
    return found, with_sample(samples, sample_offsets(found, now_s), _SLOW_SAMPLE_FACTOR * (now_s - begun_s))


@handles("POST", "/groups/{group}/offsets")
def move_offsets(request: ApiRequest) -> Any:
    """Reset a group's offsets. With ``preview``, return the planned offsets without committing them."""
    to, by, topic = (request.body.get(name) for name in ("to", "by", "topic"))
    if (to is None) == (by is None) or not isinstance(to, str | None) or not isinstance(by, int | None):
        raise InvalidError("Specify either 'to' (a position) or 'by' (a number of records) to reset offsets.")
    known = _requested_group(request)
    selected = [str(topic)] if topic else []
    if topic and by is not None:  # only a committed offset can be shifted
        places = positions_of(request.cluster, known)
        selected = [f"{name}:{number}" for name, number in places if topic in (name, f"{name}:{number}")]
        if not selected:
            raise InvalidError(f"The group has no committed offsets in '{topic}' to shift: choose another position.")
    planned = planned_moves(request.cluster, known, selected, to, by)
    if not planned:
        raise InvalidError("The group has no committed offsets: choose a topic.")
    _check_shift(planned, by or 0)
    if request.body.get("preview") is not True:
        move(request.cluster, known, planned)
        request.cache.invalidate(f"group {known.name}", "groups-list")
    return planned


def _check_shift(planned: list[dict[str, Any]], by: int) -> None:
    """Raise InvalidError for a shift beyond the end of every partition. It is probably a mistake, such as a time, and
    would skip the whole backlog."""
    if by > 0 and all(row["after"] < row["before"] + by for row in planned):
        time = time_resembling(by)
        raise InvalidError(
            f"A shift by {by} records goes beyond the end of every selected partition. To skip all unread records, "
            "reset to the latest offset." + ("" if time is None else f" If you meant a time, reset to {time}.")
        )


@handles("DELETE", "/groups/{group}")
def delete(request: ApiRequest) -> Any:
    name = request.names["group"]
    delete_groups(request.cluster, [name])
    request.cache.invalidate(f"group {name}", "groups-list")
    return {"group": name}


def _requested_group(request: ApiRequest) -> Group:
    name = request.names["group"]
    return by_name(request.cluster, name).get(name, Group(name=name))


@handles("GET", "/groups/{group}/letters")
def letters(request: ApiRequest) -> Any:
    """List a group's dead letters that have not been resent yet. A long list is truncated.

    They are read from the group's dead-letter topic, or from the topic in the ``from`` query parameter.
    """
    from raylog.client.redrive.queue import LetterQueue
    from raylog.console.record_reader import SHORT_BYTES, content

    topic = _queue(request, request.query.get("from"))
    rows: list[dict[str, Any]] = []
    with LetterQueue(request.cluster, topic, request.names["group"]) as queue:
        for number, settled in queue.settled().items():
            for found, _ in queue.letters(number, settled):
                rows += [
                    {
                        "partition": letter.partition,
                        "offset": letter.offset,
                        "topic": letter.said.topic,
                        "of": [letter.said.partition, letter.said.offset],
                        "deliveries": letter.said.deliveries,
                        "reason": letter.said.reason,
                        "key": content(letter.said.record.key, SHORT_BYTES) if letter.said.record else None,
                        "value": content(letter.said.record.value, SHORT_BYTES) if letter.said.record else None,
                    }
                    for letter in found
                ]
                if len(rows) > _LETTERS:
                    return {"queue": topic, "rows": rows[:_LETTERS], "are_all": False}
    return {"queue": topic, "rows": rows, "are_all": True}


@handles("POST", "/groups/{group}/letters")
def send_back(request: ApiRequest) -> Any:
    """Resend dead letters to their original topics. ``letters`` selects (partition, offset) pairs; the default is
    all."""
    from raylog.client.redrive.sender import outcome_json, send_back

    name = request.names["group"]
    only = None if request.body.get("letters") is None else request.places("letters")
    topic = _queue(request, request.body.get("from"))
    outcome = send_back(request.cluster, topic, name, only=only)
    request.cache.invalidate(f"letters {name}")
    return outcome_json(outcome, topic, done=True)


def _queue(request: ApiRequest, topic: object) -> str:
    from raylog.client.redrive.queue import configured_queue

    name = request.names["group"]
    if found := topic or configured_queue(request.cluster, name):
        return str(found)
    if name not in by_name(request.cluster, name):
        raise no_group(name)
    raise InvalidError(
        f"The group '{name}' has no dead-letter topic in its settings, or you are not authorised to see them: enter "
        "the name of the dead-letter topic."
    )
