"""Turns an exception in the constructor of a role's actor into a restart.

Ray never restarts an actor whose constructor has raised. The constructor therefore returns, and the process exits after
a pause. Meanwhile the actor responds to no ping, so its watch can replace it.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import ray

from raylog.actors import ray_internals
from raylog.actors.nice_task import begin_in_thread
from raylog.actors.process.lasting_errors import LastingError, report_error
from raylog.actors.process.loop_thread import EXIT_FAILED, exit_after_pause
from raylog.actors.process.restarts import count_start
from raylog.actors.role import open_outputs, process_name
from raylog.model.config import ClusterConfig
from raylog.model.runtime.logs import fields, role_logger


@contextmanager
def constructing(
    actor: Any,
    config: ClusterConfig,
    role: str,
    *,
    is_replacement: bool = False,
    is_superseded: Callable[[], bool] = lambda: False,
    **context: object,
) -> Iterator[None]:
    """Guard everything in an actor's constructor that can fail. ``actor.startup_error`` then describes the failure, or
    is None. ``context`` is as for ``set_up_role``.

    ``is_replacement`` means that the actor replaces another. It is not restarted once it ``is_superseded`` in turn.
    """
    actor.startup_error = None
    log = role_logger(role, **context)
    try:
        open_outputs(config, role, **context)
        count_start(role, process_name(role, **context), is_replacement=is_replacement)
    except Exception:  # neither may stop a role
        log.exception("cannot set up the log and the metrics")
    try:
        ray_internals.lift_stack_limit_between_calls()
        yield
    except Exception as error:
        actor.startup_error = str(error) or type(error).__name__
        log.exception("the role cannot start, exiting", extra=fields(error=error))
        if isinstance(error, LastingError):
            report_error(Path(config.run_dir), error)
        exit_after_pause(EXIT_FAILED)
        begin_in_thread(lambda: _end_if(is_superseded), "end-if-superseded")


def _end_if(is_superseded: Callable[[], bool]) -> None:
    if is_superseded():
        ray.kill(ray.get_runtime_context().current_actor, no_restart=True)
