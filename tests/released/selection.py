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

DESELECTED = (
    # This expects the former default of `raylog consume`. Its failure leaks a producer, whose log fails later tests.
    "test_cli_access.py::test_aborted_and_undecided_records_are_reported",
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
        "Reads follow renames without a warning. A job's driver and workers run one release.",
        {
            f"test_evolution.py::test_{name}": "warn_once"
            for name in ("a_change_is_followed_on_request", "no_warning_if_nothing", "workers_of_earlier_releases")
        },
    ),
    Change(
        "Decoded reads mark tombstones, and a model must keep the mark.",
        {
            "test_data_fixture.py::test_jobs_copy_and_decode_records": r'take_all\(\) == \[\{"amount": 5\}\]',
            "test_decoded_rows.py::test_a_doubtful_result_warns[columns0-": "tombstone",
            "test_decoded_rows.py::test_a_doubtful_result_warns[columns3-": "tombstone",
            "test_numpy_batches.py::test_a_model_that_drops_only_the_mark_of_tombstones_is_warned[kept0": "lacks the",
        },
    ),
    Change(
        "Models get large integers exactly, and a key cannot be a float.",
        {
            "test_decoded_rows.py::test_a_doubtful_result_warns[columns7-": "holds floats",
            "test_numpy_batches.py::test_a_float_that_fits_several_integers": "assert not True",
            "test_numpy_batches.py::test_a_loop_that_skips_rows": "'isnan' not supported",
            "test_numpy_batches.py::test_changes_in_place_are_written": "'NoneType' and 'int'",
        },
    ),
    Change(
        "A write keeps a record's timestamp, or fails.",
        {
            "test_data_writes.py::test_a_timestamp_that_endangers_its_record_warns[1-1000-": "neither a time",
            "test_data_writes.py::test_a_timestamp_that_endangers_its_record_warns[8-1-settings2": "DID NOT WARN",
            "test_data_writes.py::test_a_timestamp_that_endangers_its_record_warns[-1-1-settings4": "DID NOT WARN",
            "test_write_rows.py::test_a_value_that_is_not_clearly_a_time": "neither a time",
            "test_write_rows.py::test_an_ambiguous_value_warns_unless_its_format_is_given[row6-": "neither a time",
            "test_write_rows.py::test_a_block_without_any_value_has_deleted_keys": "neither a time",
        },
    ),
    Change(
        "An offset that would skip records is refused.",
        {
            "test_data.py::test_a_clients_marker_for_no_offset": "DID NOT WARN",
            "test_data_writes.py::test_an_offset_beyond_the_end_of_one_partition": "would skip records",
            "test_cli_spellings.py::test_a_reset_to_a_unix_time_warns": "beyond the end",
            "test_cli_spellings.py::test_consuming_starts_at_a_time": "beyond the end",
            "test_produce_consume.py::test_options_control_where_consuming_starts": "beyond the end",
        },
    ),
    Change(
        "'raylog consume' reads committed records, and 'raylog produce' hashes keys with murmur2.",
        {
            "test_spellings.py::test_every_hint_names_commands_and_options_that_exist": "--read-uncommitted",
            "test_produce_consume.py::test_keys_are_hashed_as_the_help_says[crc32-options0": "AssertionError",
        },
    ),
    Change(
        "An ambiguous rate or batch size needs a unit.",
        {
            "test_cost.py::test_a_rate_may_be_a_fraction_and_one_without_a_unit_gets_a_note[1048576": "JSONDecodeError",
            "test_spellings.py::test_an_estimate_is_the_same_for_each_spelling[--write 100MB/s --retention '7": "== ''",
            "test_spellings.py::test_an_estimate_is_the_same_for_each_spelling[--write 1Gbit/s --average 8": "== ''",
            **{
                f"test_released_spellings.py::test_a_released_spelling_keeps_its_meaning[{option}]": "has no unit"
                for option in ("cost --write", "cost --batch", "link --rate")
            },
        },
    ),
    Change(
        "Experiments are YAML 1.2, in which 1:30 is text instead of the number 90.",
        {"test_lab_simulate.py::test_a_real_run_keeps_its_defaults_at_any_rate[events": "has no attribute 'args'"},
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
