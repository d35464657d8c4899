"""Makes Python import Raylog's mypyc-compiled modules, built by ``compile_modules.py``, in place of their source files.

A process uses all of the binaries or none, because they call each other directly. It decides once, when it imports
``raylog``, by comparing the source files with the hashes in the build's manifest. Python's own finders never see the
binaries, so a stale one cannot shadow an edit.
"""

import json
import os
import sys
from collections.abc import Sequence
from importlib.machinery import EXTENSION_SUFFIXES, ModuleSpec
from importlib.util import module_from_spec, source_hash, spec_from_file_location
from pathlib import Path
from types import ModuleType
from typing import Final, NamedTuple

from raylog.version import is_checkout

ROOT: Final = Path(__file__).parents[1]
"""The checkout, or site-packages."""
_ABI: Final = EXTENSION_SUFFIXES[0].split(".")[1]
WHEEL_FOLDER: Final = Path("raylog", "binaries", _ABI)
CHECKOUT_FOLDER: Final = Path(".cache", "compiled", _ABI)
MANIFEST: Final = "manifest.json"
_LIBRARY_MODULE: Final = "raylog__mypyc"
_MAKE: Final = "'make compile'"
_REINSTALL: Final = "'pip install -v --force-reinstall --no-deps --no-cache-dir SOURCE' with Raylog's folder or Git URL"


class UnavailableError(Exception):
    """The modules cannot be compiled, or their binaries cannot be used. The message gives the reason."""


class Manifest(NamedTuple):
    """The contents of ``manifest.json`` after a successful build of the compiled modules. After a failed build, that
    file has only the key ``failure``."""

    library: str
    """The file with all the compiled code. Each module also has a small file, NAME.so, that forwards to it."""
    modules: list[str]
    sources: dict[str, str]
    """The hash of each file that the modules import, even indirectly: mypyc inlines its constants and relies on its
    types."""
    recipe: str
    """A hash of the builder, its tools' versions and the list of modules."""


def file_hash(path: str | Path) -> str:
    """Hash a file's content, or return '' if it cannot be read."""
    try:
        with open(path, "rb", buffering=0) as file:
            return source_hash(file.read()).hex()
    except OSError:
        return ""


def load_build(folder: Path) -> Manifest:
    """Load the shared library of compiled modules from ``folder``, and return the build's manifest. Raises
    UnavailableError if the build is missing, has failed, cannot be loaded or does not match the current source
    files."""
    if not os.path.exists(folder / MANIFEST):
        raise UnavailableError("no modules were compiled for this Python")
    try:
        fields = json.loads((folder / MANIFEST).read_bytes())
        if "failure" in fields:
            raise UnavailableError(fields["failure"])
        manifest = Manifest(**fields)
        for path, expected in manifest.sources.items():
            if file_hash(f"{ROOT}/{path}") != expected:
                raise UnavailableError(f"{path} has changed since the build")
        for module in manifest.modules:
            os.stat(f"{folder}/{module}.so")
        _load_library(folder / manifest.library)
    except (OSError, ImportError, ValueError, TypeError) as error:
        raise UnavailableError(f"the build cannot be loaded ({error})") from error
    return manifest


def _load_library(path: Path) -> None:
    """Load the shared library that holds the code of all compiled modules.

    It is loaded before any of them is imported, so that the process can still fall back to the source files on failure.
    Loading it early also protects against a rebuild that removes the file.
    """
    spec = spec_from_file_location(_LIBRARY_MODULE, path)
    assert spec is not None and spec.loader is not None
    library = module_from_spec(spec)
    spec.loader.exec_module(library)
    sys.modules[_LIBRARY_MODULE] = library


class _Finder:
    def __init__(self) -> None:
        self.binaries: dict[str, str] = {}
        """The file of each compiled module. Empty if this process runs interpreted."""
        self.fallback_reason = ""

    def install(self) -> None:
        """Make imports use the compiled modules if they match their source files, and otherwise leave Python to use the
        sources.

        ``RAYLOG_COMPILED=0`` always selects the sources. The process exits if that variable is invalid, or if it is
        ``required`` and the compiled modules cannot be used.
        """
        mode = os.environ.get("RAYLOG_COMPILED") or "1"
        if mode not in ("0", "1", "required"):
            raise SystemExit(f"RAYLOG_COMPILED is {mode!r}: set it to 0, 1 or required.")
        if mode == "0":
            self.fallback_reason = "RAYLOG_COMPILED is 0"
            return
        folder = ROOT / (WHEEL_FOLDER if (ROOT / WHEEL_FOLDER).is_dir() else CHECKOUT_FOLDER)
        try:
            self.binaries = {module: f"{folder}/{module}.so" for module in load_build(folder).modules}
        except UnavailableError as error:
            self.fallback_reason = f"{error}; to compile, run {_MAKE if is_checkout() else _REINSTALL}"
            if mode == "required":
                raise SystemExit(f"RAYLOG_COMPILED is 'required', but {self.fallback_reason}.") from None
        else:
            sys.meta_path.insert(0, self)

    def find_spec(self, name: str, path: Sequence[str] | None, target: ModuleType | None = None) -> ModuleSpec | None:
        return spec_from_file_location(name, self.binaries[name]) if name in self.binaries else None

    def describe(self) -> str:
        """Return a phrase that tells the user whether this process uses the compiled modules and, if not, why."""
        return f"compiled ({len(self.binaries)} modules)" if self.binaries else f"interpreted: {self.fallback_reason}"


FINDER: Final = _Finder()
