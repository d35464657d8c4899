"""The build backend: Hatchling, with a hook that adds compiled modules (compile_modules.py) to the wheel.

If compiling fails, the wheel runs interpreted and reports the reason. With ``RAYLOG_COMPILED=required`` the build fails
instead, and with ``RAYLOG_COMPILED=0`` it compiles nothing. An editable installation uses ``make compile``'s binaries.
"""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface

# Hatchling hides its metadata hooks if this variable is set. pip would then compile for minutes before it checks the
# version of Python and the dependencies.
os.environ.pop("PIP_BUILD_TRACKER", None)
from hatchling.build import *  # noqa: F403

_MODE = os.environ.get("RAYLOG_COMPILED")
_STARTUP_FILES = {"ray_hook.py": "_raylog_ray_hook.py", "ray_hook.pth": "raylog_ray_hook.pth"}
"""The files that Python loads at its start, with their names in site-packages."""


def get_requires_for_build_wheel(config_settings: object = None) -> list[str]:
    """Return the locked versions of mypyc's inputs. If pyproject.toml listed them, every build would download them."""
    locked = dict(re.findall(r"^(.+)==(.+)", Path("constraints.txt").read_text(), re.MULTILINE))
    return [] if _MODE == "0" else [f"mypy[mypyc]=={locked['mypy']}", f"kio=={locked['kio']}"]


class CompiledModules(BuildHookInterface):
    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        self._folder = TemporaryDirectory(prefix="raylog-compiled-")
        made = Path(self._folder.name)
        for source, target in _STARTUP_FILES.items():  # copies, because Hatch would omit the source from the package
            copy = shutil.copy(Path(self.root, "raylog/actors/startup", source), made / target)
            build_data["force_include"][str(copy)] = target
        if version == "editable" or _MODE == "0":
            return
        command = [sys.executable, "compile_modules.py", f"--wheel={made}"]
        subprocess.run(command, cwd=self.root, env=os.environ | {"RAYLOG_COMPILED": "0"}, check=_MODE == "required")
        files = [file for file in made.glob("raylog/binaries/*/*") if file.is_file()]
        build_data["force_include"].update({str(file): str(file.relative_to(made)) for file in files})
        build_data["pure_python"], build_data["infer_tag"] = False, True

    def finalize(self, version: str, build_data: dict[str, Any], artifact_path: str) -> None:
        self._folder.cleanup()
