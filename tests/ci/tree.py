"""Hashes of the working tree, which choose simulation seeds."""

import hashlib
import os
import subprocess
import tempfile
from collections.abc import Callable, Mapping
from pathlib import Path

ROOT = Path(__file__).parents[2]
_SEEDS_PER_HASH = 1_000_000


def working_tree(root: Path) -> str:
    """Return the hash of the current files. It is that of ``HEAD^{tree}`` unless there are uncommitted changes."""
    with tempfile.TemporaryDirectory() as folder:
        index = str(Path(folder) / "index")
        git(root, "read-tree", "HEAD", GIT_INDEX_FILE=index)
        git(root, "add", "--all", GIT_INDEX_FILE=index)
        return git(root, "write-tree", GIT_INDEX_FILE=index)


def files_of(root: Path, tree: str) -> dict[str, str]:
    """Return the mode and hash of each file in a tree, by its path."""
    entries = (entry.partition("\t") for entry in git(root, "ls-tree", "-rz", tree).split("\0") if entry)
    return {path: identity for identity, _, path in entries}


def hash_of(files: Mapping[str, str], is_included: Callable[[str], bool]) -> str:
    """Return a hash of the files whose paths are included."""
    return hashlib.sha256(repr(sorted(item for item in files.items() if is_included(item[0]))).encode()).hexdigest()


def first_seed(digest: str) -> int:
    """Return the start of the range of seed numbers that belongs to a hash."""
    return int(digest[:6], 16) * _SEEDS_PER_HASH


def git(root: Path, *arguments: str, **variables: str) -> str:
    return subprocess.check_output(["git", *arguments], cwd=root, env=os.environ | variables, text=True).strip()
