"""Compiles the modules that pyproject.toml lists with mypyc, unless their binaries are up to date.

``make compile`` runs this for a checkout, and hatch_build.py for a wheel. raylog/compiled.py imports the binaries.
"""

import argparse
import contextlib
import fcntl
import hashlib
import io
import json
import os
import shlex
import shutil
import subprocess
import sys
import sysconfig
import tomllib
from concurrent.futures import ThreadPoolExecutor
from importlib.metadata import PackageNotFoundError, distribution, version
from modulefinder import ModuleFinder
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING

from raylog.compiled import (
    CHECKOUT_FOLDER,
    MANIFEST,
    ROOT,
    WHEEL_FOLDER,
    Manifest,
    UnavailableError,
    file_hash,
    load_build,
)

if TYPE_CHECKING:
    from setuptools import Extension

_MYPY_OPTIONS = ("--config-file=", "--no-site-packages", "--ignore-missing-imports", "--follow-imports=silent")
"""mypy sees no library except kio. That saves time, and yields the same C code whatever else is installed."""
_COMPILER = shlex.split(os.environ.get("CC") or "cc")
_HEADERS = Path(sysconfig.get_path("include"))
_C_FLAGS = ("-O1", "-w", "-DNDEBUG", "-fPIC", "-fno-strict-overflow", "-fvisibility=hidden", f"-I{_HEADERS}")
"""Hidden symbols let one module call another directly, without the dynamic linker's tables."""
_LINK_FLAGS = ("-bundle", "-undefined", "dynamic_lookup") if sys.platform == "darwin" else ("-shared",)
_JOBS_MAX = 8
"""Bounds the compilers' memory in a container that sees all CPUs of a large host."""
_UNFINISHED = "the modules are not compiled yet (a build in the background prepares them for the next start)"


def main() -> int:
    parser = argparse.ArgumentParser(description="Compile the modules that pyproject.toml lists.")
    parser.add_argument("--wheel", type=Path, metavar="FOLDER", help="build the files of a wheel into this folder")
    parser.add_argument("--background", action="store_true", help="return at once, and build at the lowest priority")
    options = parser.parse_args()
    folder = options.wheel.resolve() / WHEEL_FOLDER if options.wheel else ROOT / CHECKOUT_FOLDER
    folder.mkdir(parents=True, exist_ok=True)
    try:  # one build at a time; the lock is released on exit
        fcntl.flock(os.open(folder, os.O_RDONLY), fcntl.LOCK_EX | (fcntl.LOCK_NB if options.background else 0))
    except BlockingIOError:
        return 0
    try:
        _update(folder, in_background=options.background)
    except UnavailableError as error:
        _write_manifest(folder, {"failure": str(error)})
        print(f"Raylog's modules were not compiled: {error}.", file=sys.stderr)
        return 1
    return 0


def _update(folder: Path, *, in_background: bool) -> None:
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())
    paths = project["tool"]["hatch"]["build"]["targets"]["wheel"]["hooks"]["custom"]["modules"]
    recipe = _recipe(paths)
    with contextlib.suppress(UnavailableError):
        if load_build(folder).recipe == recipe:
            return
    if not shutil.which(_COMPILER[0]):
        raise UnavailableError(f"the C compiler '{_COMPILER[0]}' was not found (install gcc or clang, or set CC)")
    if not (_HEADERS / "Python.h").exists():
        raise UnavailableError(f"Python's headers are not in {_HEADERS} (on Debian, install python3-dev)")
    where = " in the background" if in_background else ""
    print(f"Compiling {len(paths)} modules{where}, which takes a few minutes.", file=sys.stderr)
    if in_background:
        _mark_unfinished(folder)
        _detach()
    for abandoned in folder.glob("work-*"):
        shutil.rmtree(abandoned, ignore_errors=True)
    with TemporaryDirectory(prefix="work-", dir=folder) as work, contextlib.chdir(work):
        _publish(folder, _build(paths, recipe))


def _mark_unfinished(folder: Path) -> None:
    """Tell starting processes why they run interpreted. This replaces the last build's failure, so print that."""
    with contextlib.suppress(OSError, ValueError, KeyError):
        if (failure := json.loads((folder / MANIFEST).read_bytes())["failure"]) != _UNFINISHED:
            print(f"The last build failed: {failure}.", file=sys.stderr)
    _write_manifest(folder, {"failure": _UNFINISHED})


def _detach() -> None:
    """Exit, and continue in a child that keeps the lock. Ctrl-C does not reach it, so a short run gets its build too.

    The child stays in the session, because Linux applies niceness only among the processes of one session.
    """
    if os.fork():
        sys.exit(0)
    os.setpgid(0, 0)
    os.nice(19)
    nowhere = os.open(os.devnull, os.O_RDWR)
    for descriptor in range(3):
        os.dup2(nowhere, descriptor)


def _recipe(paths: list[str]) -> str:
    try:
        return _digest(paths, file_hash(__file__), version("mypy"), version("kio"))
    except PackageNotFoundError as error:
        raise UnavailableError(f"{error.name} is not installed") from error


def _digest(*values: object) -> str:
    return hashlib.sha256(json.dumps(values).encode()).hexdigest()[:16]


def _build(paths: list[str], recipe: str) -> Manifest:
    """Build in the working directory, from a copy of the sources: the hashes then hold even if a file is edited."""
    shutil.copytree(
        ROOT / "raylog", "raylog", ignore=shutil.ignore_patterns("__pycache__", ".*"), copy_function=shutil.copyfile
    )
    Path("kio").symlink_to(str(distribution("kio").locate_file("kio")))
    library, *forwarders = _translate(paths)
    modules = [forwarder.name for forwarder in forwarders]
    sources = {path: file_hash(path) for path in _imported_files(modules)}
    name = f"library-{_digest(recipe, sources)}.so"
    includes = [f"-I{folder}" for folder in library.include_dirs]
    largest_first = sorted(library.sources, key=os.path.getsize, reverse=True)
    jobs = [[*includes, "-c", source, "-o", f"{source}.o"] for source in largest_first]
    jobs += [[*_LINK_FLAGS, *forwarder.sources, "-o", f"{forwarder.name}.so"] for forwarder in forwarders]
    with ThreadPoolExecutor(min(os.process_cpu_count() or 1, _JOBS_MAX)) as pool:
        list(pool.map(_run_compiler, jobs))
    _run_compiler([*_LINK_FLAGS, *(f"{source}.o" for source in library.sources), "-o", name])
    return Manifest(library=name, modules=modules, sources=sources, recipe=recipe)


def _translate(paths: list[str]) -> list[Extension]:
    """Generate the C files of the library, and of the extension module that forwards to it for each path."""
    messages = io.StringIO()
    try:
        from mypyc.build import mypycify

        with contextlib.redirect_stdout(messages):
            return mypycify([*_MYPY_OPTIONS, *paths], target_dir="c", group_name="raylog", multi_file=True)
    except ImportError as error:
        raise UnavailableError(f"mypyc cannot be imported ({error})") from error
    except SystemExit as error:
        print(messages.getvalue(), end="", file=sys.stderr)
        raise UnavailableError("mypyc rejected the sources") from error


def _imported_files(modules: list[str]) -> list[str]:
    """Find the modules' files, and all of Raylog's files that they import, even indirectly or only for types."""
    finder = ModuleFinder(path=["."], excludes=["kio"])
    for module in modules:
        finder.import_hook(module)
    return sorted(os.path.relpath(module.__file__) for module in finder.modules.values() if module.__file__)


def _run_compiler(arguments: list[str]) -> None:
    if subprocess.run([*_COMPILER, *_C_FLAGS, *arguments], check=False).returncode:
        raise UnavailableError("the C compiler failed")


def _publish(folder: Path, manifest: Manifest) -> None:
    """Replace the previous build, which running processes may still use.

    Those have already loaded their library, and the forwarding modules work with any library. A starting process finds
    the library's name in the manifest, so replacing the manifest switches builds atomically.
    """
    for binary in list(Path().glob("*.so")):
        binary.replace(folder / binary.name)
    _write_manifest(folder, manifest._asdict())
    for library in folder.glob("library-*.so"):
        if library.name != manifest.library:
            library.unlink()


def _write_manifest(folder: Path, fields: dict[str, object]) -> None:
    draft = folder / f"{MANIFEST}.new"
    draft.write_text(json.dumps(fields, indent=1))
    draft.replace(folder / MANIFEST)


if __name__ == "__main__":
    sys.exit(main())
