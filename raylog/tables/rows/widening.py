"""Finds the new columns of a layout for which the table's older rows must be rewritten.

The layouts here come straight from ``fit``, which marks the columns that it has added.
"""

from collections.abc import Collection, Iterator
from dataclasses import replace

import pyarrow as pa

from raylog.tables.rows.displaced import Holder, Path, holders
from raylog.tables.rows.layout import SCALAR, STRUCT, Column, Layout
from raylog.tables.rows.sources import OTHER


def widenable(layout: Layout) -> dict[Path, Path]:
    """Return the path of each column of integers that a new sibling of JSON's doubles could replace, with the path to
    the integers themselves, which may be within lists and maps."""
    depths = {(*one.place, one.column.sibling_of): len(list(one.column.walk())) - 1 for one in _doubles(layout)}
    return {path: path + ("",) * depth for path, depth in depths.items()}


def widened(layout: Layout, paths: Collection[Path]) -> Layout:
    """Return the layout in which the ``widenable`` columns at ``paths`` have their siblings' types instead of them."""
    siblings = {one.path for one in _doubles(layout) if (*one.place, one.firsts[0].name) in paths}

    def copied(column: Column, path: Path, *, is_widened: bool) -> Column:
        is_widened |= path in paths
        kept = ((one, (*path, one.name)) for one in column.children)
        children = [copied(one, at, is_widened=is_widened) for one, at in kept if at not in siblings]
        scalar = pa.float64() if is_widened and column.kind == SCALAR else column.scalar
        return replace(column, children=children, scalar=scalar)

    return replace(layout, root=copied(layout.root, (), is_widened=False))


def is_widening(old: Column, new: Column) -> bool:
    """Return whether two columns differ only in having doubles instead of integers, also within lists and maps."""
    if old.kind != new.kind or old.kind == STRUCT or old.meaning or new.meaning:
        return False
    if old.kind == SCALAR:
        return bool(pa.types.is_integer(old.scalar) and new.scalar == pa.float64())
    return bool(old.scalar == new.scalar) and is_widening(old.children[0], new.children[0])


def may_hold_empties(column: Column, *, has_other: bool = False) -> bool:
    """Return whether a new column within this one may be for values that older rows have in ``_other``."""
    if column.is_new:
        return has_other and column.kind != SCALAR and not column.sibling_of
    has_other |= any(OTHER in one.identities and not one.is_new for one in column.children)
    return any(may_hold_empties(one, has_other=has_other) for one in column.children)


def _doubles(layout: Layout) -> Iterator[Holder]:
    for one in holders(layout.root):
        column = one.column
        if (
            column.sibling_of
            and column.is_new
            and column.is_inferred
            and is_widening(one.firsts[0], column)
            and not any(each.is_whole for each in one.firsts[0].walk())
        ):
            yield one
