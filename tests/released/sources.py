"""Reads a release's files from the Git history."""

import subprocess
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]


def extract(commit: str, folder: Path, *paths: str) -> None:
    """Write these paths of the commit, or all its files, into an existing folder."""
    archive = subprocess.run(["git", "archive", commit, *paths], cwd=ROOT, capture_output=True, check=False)
    if archive.returncode != 0:
        reason = archive.stderr.decode().strip()
        raise SystemExit(f"Cannot read commit {commit} ({reason}): 'git fetch --unshallow' brings the whole history.")
    subprocess.run(["tar", "-x"], input=archive.stdout, cwd=folder, check=True)
