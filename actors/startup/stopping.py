"""Stops a deployment, and tells its operator if acknowledged records may be missing from the bucket.

Each leader confirms its final flush in the result of its actor's ``close`` (``FlushReports``). A leader that does not,
because it is dead, hung or still recovering, may have unflushed records. The exceptions are those with an object WAL,
those without partitions, and those that flushed when they were stopped for being idle.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final

from raylog.actors.release import FlushReports, close_foreign_actors
from raylog.actors.settings import CONTROLLER_NAME, LEADER_PREFIX, leader_name, newest_incarnation
from raylog.actors.startup.deployment import Step, controller_status
from raylog.model.config import ClusterConfig
from raylog.model.errors import UnflushedError
from raylog.model.wal_kinds import wal_kind_of

_NAMED_MAX: Final = 10
_INHERITED: Final = (
    "None of the other release's roles was running, so nothing was flushed: any file or zones WAL keeps its unflushed "
    "records until Raylog starts again."
)


def stop_roles(step: Step, config: ClusterConfig | None) -> None:
    """Close every role of this release's deployment. Raises UnflushedError once they are gone, if need be."""
    from raylog.actors.asking import actor_names, find_actor
    from raylog.actors.launcher import close_roles

    controller = find_actor(CONTROLLER_NAME)
    status = {} if controller is None else controller_status(controller)
    names = actor_names()
    responses = close_roles(step)
    _raise_if_any(unflushed_leaders(names, responses, status, None if config is None else config.wal))


def stop_foreign_roles(step: Step) -> None:
    """Like ``stop_roles``, for another release, whose settings and status cannot be read."""
    from raylog.actors.asking import actor_names
    from raylog.actors.launcher import close_roles

    names = actor_names()
    if responses := close_roles(step, close_foreign_actors):
        _raise_if_any(unflushed_leaders(names, responses, {}, None))
    elif _leaders_in(names):
        step(_INHERITED)


def unflushed_leaders(
    names: Sequence[str],
    responses: Iterable[tuple[str, object]],
    status: Mapping[str, Any],
    classes: Mapping[str, str] | None,
) -> list[str]:
    """Return a phrase for each leader that may have left records in its WAL.

    - ``names`` are the actors before the stop, and ``responses`` the results of their ``close``, oldest first.
    - ``status`` is the controller's before the stop, or empty if it was unavailable.
    - ``classes`` are the URLs of the WAL classes, if they are known.
    """
    with_actor = _leaders_in(names)
    if not status:
        has_wals = classes is None or any(wal_kind_of(url) != "object" for url in classes.values())
        epochs_min = dict.fromkeys(with_actor if has_wals else (), 0)
    else:
        epochs_min = {
            leader["leader_id"]: leader["log_epoch"] or 0
            for leader in status["leaders"]
            if leader["needed"]
            and (leader["leader_id"] in with_actor or not leader["rests"])
            and wal_kind_of((classes or {}).get(leader["wal"], "")) != "object"
        }
    reports = _newest_reports(names, responses)
    phrases = []
    for leader_id in sorted({*epochs_min, *reports}):
        epoch, unflushed = reports.get(leader_id, (-1, ""))
        if epoch < epochs_min.get(leader_id, 0):
            phrases.append(f"leader {leader_id} did not confirm its final flush")
        elif unflushed:
            phrases.append(f"only the WAL of leader {leader_id} has {unflushed}")
    return phrases


def _newest_reports(names: Sequence[str], responses: Iterable[tuple[str, object]]) -> FlushReports:
    """Return each leader's report with the highest epoch. A replaced process may not know that it is fenced."""
    newest: FlushReports = {}
    for name, response in responses:
        reports = response if isinstance(response, dict) else {}
        for leader_id in _leaders_in([name]):
            incarnation = newest_incarnation([*names, name], leader_id)
            if name != leader_name(leader_id, incarnation):
                reports = {}
            elif response is None:  # 0.6.0 and earlier only respond, and not in time if the flush hangs
                reports = {leader_id: (0, "")}
        newest |= {id_: report for id_, report in reports.items() if report[0] >= newest.get(id_, (0, ""))[0]}
    return newest


def _leaders_in(names: Iterable[str]) -> set[int]:
    stems = (name.removeprefix(LEADER_PREFIX) for name in names if name.startswith(LEADER_PREFIX))
    return {int(stem.partition(".")[0]) for stem in stems}


def require_empty_wals(config: ClusterConfig) -> None:
    """Raise UnflushedError unless the WALs have no entries, after this machine's leaders were killed."""
    from raylog.storage.wals.wal_class import leader_folder, leaders_on, parse_wal_class
    from raylog.storage.wals.wal_disk import PosixDisk
    from raylog.storage.wals.wal_recovery import has_entries

    phrases = []
    for name, url in config.wal.items():
        wal_class = parse_wal_class(name, url)
        if (mount := wal_class.mount) is not None:
            found = [id_ for id_ in leaders_on(mount) if has_entries(PosixDisk(mount, leader_folder(id_)))]
            phrases += [f"leader {leader_id} was killed before its final flush" for leader_id in found]
        elif wal_class.has_own_storage:
            phrases.append(f"the leaders of WAL class '{name}' were killed before their final flush")
    _raise_if_any(phrases)


def _raise_if_any(phrases: Sequence[str]) -> None:
    if phrases:
        others = [f"likewise {len(phrases) - _NAMED_MAX} more leaders"] if len(phrases) > _NAMED_MAX else []
        raise UnflushedError(
            "Raylog has stopped, but the bucket may lack acknowledged records: "
            f"{'; '.join([*phrases[:_NAMED_MAX], *others])}. Before you promote a standby, copy the bucket or remove "
            "a node or WAL, start Raylog with the same bucket and WALs, and stop it again while both are available."
        )
