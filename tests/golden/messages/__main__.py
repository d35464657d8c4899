"""``python -m tests.golden.messages``: store the layouts of each new release in ``RELEASES``, from its own code."""

import json
import os
import subprocess
import sys
import tempfile
from pathlib import Path

from tests.ci.steps import RELEASES
from tests.golden.messages import layout, stored
from tests.released.sources import extract


def main() -> None:
    for release in RELEASES:
        if not stored.path_of(release).exists():
            with tempfile.TemporaryDirectory() as folder:
                extract(release, Path(folder))
                environment = os.environ | {"PYTHONPATH": folder, "RAYLOG_COMPILED": "0"}
                printed = subprocess.check_output([sys.executable, layout.__file__], cwd=folder, env=environment)
            stored.write(release, json.loads(printed))
            print(f"{stored.path_of(release).name} is new")


if __name__ == "__main__":
    main()
