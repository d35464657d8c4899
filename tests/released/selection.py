"""Which of the last release's tests run, and which of them must fail."""

from typing import NamedTuple

FILES = (
    "tests/cluster/test_data_fixture.py",
    "tests/wire/test_testing.py",
    "tests/wire/test_data*.py",
    "tests/wire/test_cli.py",
    "tests/wire/test_cli_*.py",
    "tests/wire/**/test_*_command.py",
    "tests/wire/test_balance.py",
    "tests/wire/test_copies.py",
    "tests/wire/test_doctor.py",
    "tests/wire/test_lag.py",
    "tests/wire/test_quotas.py",
    "tests/wire/test_redrive.py",
    "tests/wire/registry/test_registry_python_client.py",
    "tests/unit/data/test_*.py",
    "tests/unit/cli/test_*.py",
)
"""Slow files come first."""

LEFT_OUT = (
    # This waits for timeouts inside an internal class, which takes too long.
    "tests/wire/test_data_queue_outages.py",
    # These test the generators of the manual.
    "tests/unit/cli/test_*_page.py",
    # This patches the inside of `raylog start`. If a patch missed, the command would contact a real bucket.
    "tests/unit/cli/test_deployment.py",
)


class Change(NamedTuple):
    """A deliberate change, which the changelog describes."""

    reason: str
    failures: dict[str, str]
    """Maps the beginning of ``file::name[parameters]`` to a regular expression that those tests' errors must match."""


CHANGES: tuple[Change, ...] = (
    Change(
        "The command 'raylog upgrade' is gone, because the first start on an older bucket upgrades it.",
        {
            "test_cli.py::test_a_new_cluster_has_no_pending_upgrade_": "No such command 'upgrade'",
            "test_lost_head.py::test_an_upgrade_does_not_wait_for_a_silent_head": "No such command 'upgrade'",
        },
    ),
    Change(
        "A job's driver and workers run one release, so a pickled decoder may name any module.",
        {"test_evolution.py::test_workers_of_earlier_releases_can_load_only_a_read_by_name": "raylog.data.evolution"},
    ),
    Change(
        "A mistake that would open a cluster, or put a new one on the local disk, is refused.",
        {
            f"test_config_files.py::test_a_file_that_a_release_accepted_starts_with_a_warning[{case}": error
            for case, error in (("store", "'store' is"), ("[catalog]", "does not belong under"))
        },
    ),
)
"""Empty this list when you add a release. A listed test that passes, fails differently or is missing is an error."""
