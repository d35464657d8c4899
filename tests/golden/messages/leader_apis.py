"""Prints the API versions that a release's leaders serve. It runs as a script in that release's source tree."""

import json
import sys
from pathlib import Path

if __name__ == "__main__":
    if Path("raylog/model/features.py").exists():
        from raylog.leader.handlers import served_apis
        from raylog.model.features import METADATA_VERSION
    else:  # Raylog 0.1
        from raylog.leader.registry import served_apis

        METADATA_VERSION = 5
    source = Path(sys.modules[served_apis.__module__].__file__)
    assert source.resolve().is_relative_to(Path.cwd()), f"{source} does not belong to this release"
    apis = [(api.key, api.min_version, api.max_version) for api in served_apis().values()]
    json.dump({"metadata_version": METADATA_VERSION, "apis": apis}, sys.stdout)
