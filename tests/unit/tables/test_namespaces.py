"""Namespaces may be nested, and may already exist."""

from pathlib import Path
from typing import Any

import pytest

pytest.importorskip("pyiceberg")

from pyiceberg.exceptions import ForbiddenError, NoSuchNamespaceError

from raylog.model.settings.topic_config import effective
from raylog.tables.catalog import Namespace, _levels
from raylog.tables.topic_tables import TopicTables
from tests.harness.tables import OWNER, open_tables, records

SIGN = "\x1f"


class CatalogWithLevels:
    """A SQLite catalog that distinguishes levels from dots, as REST catalogs do, and requires each level's parent."""

    def __init__(self, catalog: Any, *, may_create: bool = True) -> None:
        self._catalog = catalog
        self._may_create = may_create

    def __getattr__(self, name: str) -> Any:
        real = getattr(self._catalog, name)
        return (
            real
            if name in ("properties", "commit_table")
            else lambda first, *more, **named: real(self._known(first, has_table="table" in name), *more, **named)
        )

    def create_namespace(self, levels: Namespace) -> None:
        if not self._may_create:
            raise ForbiddenError("You may not.")
        if len(levels) > 1 and not self._catalog.namespace_exists((SIGN.join(levels[:-1]),)):
            raise NoSuchNamespaceError(levels[0])
        self._catalog.create_namespace((SIGN.join(levels),))

    def _known(self, levels: Namespace, *, has_table: bool) -> Namespace:
        return (SIGN.join(levels[:-1]), levels[-1]) if has_table else (SIGN.join(levels),)


@pytest.fixture
def real(open_catalog, tmp_path: Path) -> Any:
    return open_catalog(str(tmp_path), {})[0]


def write(catalog: Any, namespace: str) -> Namespace:
    levels = _levels(catalog, namespace)
    for offset in range(2):
        TopicTables(catalog, levels, "orders", OWNER, effective({})).add(records([b"a"], first=offset), {0: offset + 1})
    assert len(catalog.load_table((*levels, "orders")).scan().to_arrow()) == 2
    return levels


@pytest.mark.long
def test_a_dot_separates_two_levels(real: Any) -> None:
    assert write(CatalogWithLevels(real), "prod.events") == ("prod", "events")
    assert write(CatalogWithLevels(real), "prod") == ("prod",)


def test_an_existing_namespace_with_a_dot_in_its_name_is_not_split(real: Any) -> None:
    real.create_namespace(("prod.events",))
    assert write(CatalogWithLevels(real), "prod.events") == ("prod.events",)


@pytest.mark.long
@pytest.mark.parametrize("name", ["events", "prod.events"])
def test_an_existing_namespace_needs_no_permission_to_create_namespaces(real: Any, name: str) -> None:
    catalog = CatalogWithLevels(real, may_create=False)
    with pytest.raises(NoSuchNamespaceError):
        write(catalog, name)
    real.create_namespace((name.replace(".", SIGN),))
    assert write(catalog, name) == tuple(name.split("."))


def test_a_table_is_created_although_another_writer_creates_its_namespace_concurrently(catalog, monkeypatch):
    create, exists = catalog.create_namespace, catalog.namespace_exists

    def second(levels):
        create(levels)
        with monkeypatch.context() as earlier:  # the catalog's own check came before the other writer's commit
            earlier.setattr(catalog, "namespace_exists", lambda _: False)
            create(levels)

    monkeypatch.setattr(catalog, "create_namespace", second)
    open_tables(catalog)
    assert exists("shop")
    assert catalog.table_exists("shop.orders")
