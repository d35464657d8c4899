"""Selects the log lines that a test has caused."""

import logging

import pytest


def logged_by(caplog: pytest.LogCaptureFixture, module: str) -> list[logging.LogRecord]:
    """Return the records of a module, named without its package. ``caplog`` has those of the whole process, where the
    remains of an earlier test may still log."""
    return [record for record in caplog.records if record.module == module]
