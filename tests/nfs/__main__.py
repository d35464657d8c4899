"""``python -m tests.nfs``, which ``make test-nfs`` calls, runs pytest in a guest with real NFS.

The arguments are those of pytest. All tests share one boot.
"""

import signal
import sys

from tests.nfs import guest

_PLUGINS = ("--disable-plugin-autoload", "-p", "asyncio", "-p", "timeout")
"""Imports are slow in the guest."""


def main(arguments: list[str]) -> int:
    """Return pytest's exit status, or 3 if the guest cannot run."""
    tests = [] if any(argument.startswith("tests/") for argument in arguments) else ["tests/nfs"]
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that the guest's disk is removed
    try:
        return guest.run([sys.executable, "-m", "pytest", *_PLUGINS, *tests, *arguments])
    except guest.GuestError as error:
        print(error, file=sys.stderr)
        return 3


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
