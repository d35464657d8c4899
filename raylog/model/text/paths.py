"""Expands ``~`` in the paths that users write, which no shell does in a file, a variable or ``--option=~/path``."""

import os
import re
from typing import Final

from raylog.model.errors import InvalidError

_HOME: Final = re.compile(r"\A(file://|sqlite:///)?(~[^/?]*)")


def expand_home(path: str) -> str:
    """Replace ``~`` or ``~user`` at the start of a path, or of the path in a ``file://`` or ``sqlite:///`` URL. Raises
    InvalidError if there is no such home directory."""
    found = _HOME.match(path)
    if found is None:
        return path
    home = os.path.expanduser(found[2])
    if home == found[2]:
        raise InvalidError(f"There is no home directory {home}: write the full path, or ./{home} for a file so named.")
    return f"{found[1] or ''}{home}{path[found.end() :]}"
