"""Checks that optional dependencies are installed, and tells the user how to install missing ones."""

import re
import shlex
import sys
from importlib.util import find_spec
from typing import Final

from raylog.model.errors import InvalidError
from raylog.version import is_checkout

MODULES: Final = {
    "azure": ("obstore", "azure.identity", "azure.storage.blob"),
    "data": ("numpy", "pandas"),
    "gcp": ("obstore", "google.auth", "requests"),
    "registry": ("avro", "grpc_tools", "google.type", "jsonschema"),
    "serve": ("fastapi", "uvicorn"),
    "tables": ("pyiceberg", "numpy"),
}
"""For each extra in pyproject.toml that Raylog's own code needs, the modules that show that it is installed."""


class MissingExtraError(InvalidError, ModuleNotFoundError):
    """An optional dependency is missing. Programs can catch this like any other failed import."""


def require_extra(extra: str, feature: str, *, modules: tuple[str, ...] = ()) -> None:
    """Raise MissingExtraError if ``extra`` is not installed.

    ``feature`` starts the message, as in "The schema registry". Give ``modules`` if it needs only those of the extra.
    """
    if not all(map(_is_installed, modules or MODULES[extra])):
        raise MissingExtraError(f"{feature} needs Raylog's '{extra}' extra: on every node, run {_advice(extra)}.")


def require_avro() -> None:
    require_extra("registry", "Using Avro values", modules=("fastavro",))


def _advice(extra: str) -> str:
    """Return the command that adds an extra to this installation.

    Outside a checkout, it names the extra's packages rather than Raylog. Raylog is not on PyPI, its wheel may be gone,
    and building it again could change its version or lose its compiled modules.
    """
    python = shlex.quote(sys.executable)
    install = f"{python} -m pip install" if _is_installed("pip") else f"uv pip install --python {python}"
    if not is_checkout() and (requirements := _requirements(extra)):
        return f"{install} {shlex.join(requirements)} in a shell"
    return f"{install} --constraint constraints.txt --editable '.[{extra}]' in Raylog's checkout"


def _requirements(extra: str) -> list[str]:
    from importlib.metadata import PackageNotFoundError, requires

    try:
        declared = requires("raylog") or []
    except PackageNotFoundError:  # the package's folder was copied, as by Ray's py_modules
        return []
    return [found[1] for line in declared if (found := re.fullmatch(rf"""(.+?) *; *extra == ['"]{extra}['"]""", line))]


def _is_installed(module: str) -> bool:
    try:
        return find_spec(module) is not None
    except ModuleNotFoundError:  # the parent package is missing too
        return False
