"""The option and the summary of ``make mutations``."""

import sys

import pytest


def pytest_addoption(parser: pytest.Parser) -> None:
    purpose = "in each process, try at most this many seeds beyond the few that each mutation has of its own"
    parser.addoption("--spare-seeds", type=int, default=sys.maxsize, help=purpose)


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    reports = [*terminalreporter.getreports("passed"), *terminalreporter.getreports("failed")]
    seeds = dict(sorted(value for report in reports for key, value in report.user_properties if key == "mutation"))
    if not seeds:
        return
    # Imported here, so that other tests do not load the simulation.
    from tests.sim.detection.search import read_seeds, summary

    terminalreporter.write_line(summary(seeds))
    if outdated := seeds.items() - read_seeds().items():
        terminalreporter.write_line(f"Outdated recorded seeds: {len(outdated)}. 'make mutation-seeds' replaces them.")
