"""Finds the modules of the data path that a seed search has not reached. Its passing seeds say nothing about those."""

from collections.abc import Iterator, Mapping
from collections.abc import Set as AbstractSet

from tests.ci.tree import ROOT
from tests.sim.error_branches import function_keys

SEEDS_MIN = 200
"""A shorter search of unscripted seeds may miss a feature by chance."""
PATTERNS = (
    *(f"gateway/{name}/*.py" for name in ("producers", "uploads", "redirects", "leaders", "fetch", "zone_cache")),
    *(f"raylog/leader/{name}/*.py" for name in ("requests", "write", "flush", "log", "read")),
    *(f"raylog/protocol/internal/{name}.py" for name in ("feed", "publisher", "writes")),
    "raylog/protocol/produce_results.py",
    "raylog/protocol/relay/*.py",
    "raylog/storage/wals/*.py",
)
NOT_SIMULATED = {
    "gateway/leaders/relay_probe.py": "it serves only raylog doctor, and carries no records",
    "raylog/protocol/relay/folder_files.py": "the simulated file system replaces it",
    "raylog/leader/flush/unflushed_reader.py": "it needs a long outage, which the scenario spilling_outages arranges",
    "raylog/storage/wals/wal_access.py": "the simulated disk replaces its probes",
    "raylog/storage/wals/wal_disk.py": "the simulated disk replaces it",
    "raylog/storage/wals/wal_fence.py": "the simulated disk replaces it",
    "raylog/storage/wals/wal_stall.py": "it needs a file server, which the scenarios stalled_wal and stalls arrange",
}
"""The known gaps, with their reasons."""


def modules() -> dict[str, set[str]]:
    """Return the keys of each module's functions."""
    files = (path.relative_to(ROOT).as_posix() for pattern in PATTERNS for path in sorted(ROOT.glob(pattern)))
    return {file: function_keys((ROOT / file).read_text(), file) for file in files if file not in NOT_SIMULATED}


def unreached(functions: Mapping[str, AbstractSet[str]], reached: AbstractSet[str]) -> Iterator[str]:
    """Describe the modules in which at most a third of the functions ran. Constructors and idle loops always run."""
    for file, keys in functions.items():
        if keys and 3 * len(keys & reached) <= len(keys):
            yield f"{file}: only {len(keys & reached)} of its {len(keys)} functions ran"
