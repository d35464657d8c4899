"""Lets cluster files and nodes of Raylog 0.1 import modules of ``raylog.actors`` by their old names, ``actors.…``.

The wheel installs this file as ``_raylog_old_names``, and old_names.pth runs it whenever Python starts. It therefore
loads no other module until an old name is imported. A user's own module of the same name always takes precedence.

PYTEST_DONT_REWRITE stops pytest from warning that this module was imported before Raylog's plugin.
"""

import os
import sys

TYPE_CHECKING = False  # importing typing would slow down every start
if TYPE_CHECKING:
    from collections.abc import Sequence
    from importlib.machinery import ModuleSpec
    from types import ModuleType

NAMES = (
    "actors",
    # Cluster files and Ray's settings name these.
    "actors.settings",
    "actors.warm",
    # Pickled actors and tasks name these.
    "actors.calls",
    "actors.compaction",
    "actors.controller_actor",
    "actors.garbage",
    "actors.gateway_actor",
    "actors.launcher",
    "actors.leader_actor",
    "actors.nice_task",
    "actors.nodes",
)


class _FallbackFinder:
    def find_spec(
        self, name: str, path: "Sequence[str] | None" = None, target: "ModuleType | None" = None
    ) -> "ModuleSpec | None":
        if name not in NAMES:
            return None
        # An editable installation may have added its finder after this one.
        for finder in sys.meta_path[sys.meta_path.index(self) + 1 :]:
            if hasattr(finder, "find_spec") and (spec := finder.find_spec(name, path, target)):
                return spec

        from importlib.machinery import ModuleSpec, PathFinder

        if name == "actors":
            return ModuleSpec(name, None, is_package=True)
        return PathFinder.find_spec(name, [os.path.join(os.path.dirname(__file__), "raylog", "actors")])


_FINDER = _FallbackFinder()


def install() -> None:
    if _FINDER not in sys.meta_path:  # Python may read a .pth file twice
        sys.meta_path.append(_FINDER)
