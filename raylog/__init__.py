"""Raylog: a diskless Kafka on Ray.

The engine is a plain library. Only raylog/actors and raylog/data import Ray (see ARCHITECTURE.md).

PYTEST_DONT_REWRITE stops pytest from warning if this package was imported before its plugin.
"""

from raylog.compiled import FINDER
from raylog.version import RELEASE

__version__ = RELEASE

FINDER.install()
