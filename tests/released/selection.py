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


_ACCEPTED = "DID NOT RAISE .*InvalidError"

CHANGES = (
    Change(
        "A timestamp that is not clearly a time gives the time of the write, so that retention keeps the record.",
        {
            "test_write_rows.py::test_records_are_copied_as_they_are": "'timestamp': 7",
            "test_write_rows.py::test_what_would_be_lost_is_refused[row2-": _ACCEPTED,
            "test_write_rows.py::test_what_would_be_lost_is_refused[row3-": _ACCEPTED,
        },
    ),
    Change(
        "A new group's committed offsets are accepted again, as in 0.2.",
        {"test_data.py::test_a_clients_marker_for_no_offset_skips_no_records": _ACCEPTED},
    ),
    Change(
        "Settings with which 0.2 started cause a warning instead of an error.",
        {
            "test_config_files.py::test_super_users_that_grant_nothing_are_rejected_only_in_the_file": _ACCEPTED,
            "test_config_files.py::test_a_cluster_in_a_folder_named_tilde_is_not_left_behind": _ACCEPTED,
            'test_config_files.py::test_a_toml_file_is_rejected_with_the_remedy[store = ""': _ACCEPTED,
            'test_config_files.py::test_a_toml_file_is_rejected_with_the_remedy[store = " "': _ACCEPTED,
            'test_config_files.py::test_a_toml_file_is_rejected_with_the_remedy[store = "$DATA': _ACCEPTED,
            "test_config_files.py::test_a_toml_file_is_rejected_with_the_remedy[[catalog]": _ACCEPTED,
            "test_config_files.py::test_a_toml_file_is_rejected_with_the_remedy[registry_port = 8082": _ACCEPTED,
        },
    ),
    Change(
        "server.properties may contain Raylog's top-level settings, such as store.",
        {"test_config_files.py::test_all_rejected_settings_are_reported_together": "17 settings cannot be used"},
    ),
    Change(
        "The estimate has this release's requests and CPU times, so it differs from the last release's manual.",
        {
            "test_cost.py::test_the_manual_has_the_table_that_the_command_prints": r"'\| nodes \|",
            "test_cost.py::test_the_guide_to_long_retention_has_the_table": r"assert \[\['requests',",
        },
    ),
)
"""Empty this list when you add a release. A listed test that passes, fails differently or is missing is an error."""
