"""Checks this tree against a release's layouts, by the rules in ``raylog/model/sent.py``."""

import ast
import dataclasses
from collections.abc import Iterator
from itertools import product, zip_longest
from pkgutil import resolve_name
from typing import Any

from tests.golden.messages.layout import Layout, layout_of


def violations(name: str, released: Layout) -> Iterator[str]:
    """Yield each way in which this tree's definition of ``name`` is incompatible with its released layout."""
    kind, *old = released
    if kind == "actor":
        yield from (f"{each} is gone" for each in old if _find(each) is None)
        return
    if (subject := _find(name)) is None:
        yield "it is gone"
        return
    if kind != "errors" and (home := f"{subject.__module__}:{subject.__qualname__}") != name:
        yield f"it is now pickled as {home}"
    new_kind, *new = layout_of(subject, [])
    if new_kind != kind:
        yield f"its kind has changed from {kind} to {new_kind}"
    elif kind == "function":
        yield from _parameters(_types(old), _types(new))
    elif kind == "enum":
        yield from (f"{member} is gone" for member in old if member not in new)
    elif kind in ("errors", "packed"):
        yield from (f"only one version knows {each}" for each in sorted({*old} ^ {*new}))
    else:
        yield from _fields(subject, kind, _types(old), _types(new))


def _fields(cls: Any, kind: str, old: dict[str, str], new: dict[str, str]) -> Iterator[str]:
    yield from _order(list(old), list(new))
    yield from _changed_types(old, new)
    added = list(new)[len(old) :]
    if kind != "dataclass":
        yield from (f"{name} was added, but this {kind} cannot grow" for name in added)
        return
    received = cls.__new__(cls)
    received.__setstate__([None] * len(old))
    for name in added:
        if getattr(received, name, dataclasses.MISSING) is dataclasses.MISSING:
            yield f"the new field {name} needs a default, and its class needs @sent()"


def _parameters(old: dict[str, str], new: dict[str, str]) -> Iterator[str]:
    def positional(names: dict[str, str]) -> list[str]:
        return [name.strip("?") for name in names if name[0] != "*" and name != "return"]

    def required(names: dict[str, str]) -> set[str]:
        return {name.strip("*") for name in names if name[-1] != "?"}

    yield from _order(positional(old), positional(new))
    yield from (f"the parameter {name} needs a default" for name in sorted(required(new) - required(old)))
    yield from _changed_types(*({name.strip("*?"): hint for name, hint in each.items()} for each in (old, new)))


def _order(old: list[str], new: list[str]) -> Iterator[str]:
    yield from (
        f"{now} has taken the place of {was}"
        for was, now in zip_longest(old, new[: len(old)], fillvalue="nothing")
        if was != now
    )


def _changed_types(old: dict[str, str], new: dict[str, str]) -> Iterator[str]:
    for name, hint in old.items():
        if name not in new:
            yield f"{name} is gone"
        elif not _alternatives(ast.parse(hint, mode="eval").body) <= _alternatives(
            ast.parse(new[name], mode="eval").body
        ):
            yield f"the type of {name} has changed from {hint} to {new[name]}"


def _alternatives(hint: ast.expr) -> set[str]:
    """Expand the unions in a type: ``list[A | B]`` gives ``list[A]`` and ``list[B]``."""
    match hint:
        case ast.BinOp(left, _, right):
            return _alternatives(left) | _alternatives(right)
        case ast.Subscript(origin, arguments):
            return {f"{ast.unparse(origin)}[{each}]" for each in _alternatives(arguments)}
        case ast.Tuple(items):
            return {", ".join(each) for each in product(*map(_alternatives, items))}
    return {ast.unparse(hint)}


def _types(members: list[str]) -> dict[str, str]:
    return dict(member.split(": ") for member in members)


def _find(name: str) -> Any:
    try:
        return resolve_name(name)
    except ImportError, AttributeError:
        return None
