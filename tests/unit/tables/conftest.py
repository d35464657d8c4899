"""Catalogs that are closed after the test. Python warns about an unclosed SQLite connection."""

from contextlib import ExitStack

import pytest

from raylog.tables import catalog as catalogs


@pytest.fixture
def open_catalog():
    with ExitStack() as stack:

        def opened(store, properties):
            catalog, namespace = catalogs.open_catalog(store, properties)
            return stack.enter_context(catalog), namespace

        yield opened


@pytest.fixture
def catalog(open_catalog, tmp_path):
    return open_catalog(str(tmp_path), {})[0]
