"""``python -m tests.hosts``: faults of the network between separate hosts, under load. ``make test-hosts`` calls it.

Its arguments are those of pytest. With ``--by-hand`` it starts the cluster, and then a shell or the command that
follows; there, ``python -m tests.hosts.by_hand`` does faults.
"""

import sys

from tests.harness.programs import NoProgramError, program
from tests.hosts import enclosure, installations, workloads


def main(arguments: list[str]) -> int:
    """The exit status: 3 when something is missing."""
    if sentence := enclosure.missing():
        print(sentence, file=sys.stderr)
        return 3
    try:
        program("minio")  # inside there is no way to its sources
    except NoProgramError as error:
        print(error, file=sys.stderr)
        return 3
    match arguments:
        case ["--by-hand", *command]:
            return enclosure.run_inside([sys.executable, "-m", "tests.hosts.by_hand", "start", *command])
        case _:
            names_tests = any(argument.startswith("tests/hosts/") for argument in arguments)
            tests = [] if names_tests else ["tests/hosts"]
            runs_all = not names_tests and not any(argument.startswith("--turn") for argument in arguments)
            if runs_all or any("load_balancer" in argument for argument in arguments):
                workloads.build()
            if runs_all or any("upgrade" in argument for argument in arguments):
                installations.download_wheels()
            return enclosure.run_inside([sys.executable, "-m", "pytest", *tests, *arguments])


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
