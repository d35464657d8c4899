"""Describes the values that a writer's JSON Schema allows, for ``json_rules``.

Every result holds for all of those values. Where the keywords do not settle a question, the result allows more values.
"""

import math
import re
from collections.abc import Callable, Container, Hashable, Iterable, Iterator, Mapping
from dataclasses import dataclass, replace
from functools import cached_property
from typing import Any, Final, NamedTuple, Self

from raylog.registry.formats.json_nodes import BOUNDS, KINDS, NUMBERS, Node, kind_of

Choice = tuple[tuple[Node, ...], ...]
"""Options of which a value satisfies at least one. It satisfies an option if it satisfies all of the option's nodes."""
_LITERAL_PREFIX: Final = re.compile(r"\^([\w:/@-]*)(?![?*{])[^|]*")


class Bound(NamedTuple):
    """A lower bound, or a negated upper bound. In both cases, the greater of two bounds is the tighter."""

    value: float
    is_exclusive: bool = False

    @classmethod
    def of(cls, keyword: str, value: float) -> Self:
        return cls(value if is_lower(keyword) else -value, keyword.startswith("exclusive"))


def is_lower(keyword: str) -> bool:
    return "min" in keyword.lower()


def bound_keywords(kind: str) -> tuple[str, ...]:
    return BOUNDS.get("number" if kind in NUMBERS else kind, ())


def search(pattern: str, text: str) -> bool | None:
    """Return whether a pattern matches, or None if Python does not understand the pattern."""
    try:
        return re.search(pattern, text) is not None
    except re.error:
        return None


@dataclass(frozen=True, slots=True)
class Item:
    """A position in an array."""

    index: int
    unevaluated = "unevaluatedItems"

    def subschemas(self, node: Node) -> tuple[Choice, bool]:
        """Return the subschemas with which ``node`` may evaluate the item, and whether it certainly does."""
        if self.index < len(prefix := node.lists.get("prefixItems", ())):
            return ((prefix[self.index],),), True
        if "items" in node.single:
            return ((node.single["items"],),), True
        return ((node.single["contains"],),) if "contains" in node.single else (), False


@dataclass(frozen=True, slots=True)
class Property:
    """A property of an object. Without a name, it stands for properties that neither schema declares."""

    name: str | None = None
    pattern: str | None = None
    """A pattern that the unknown name matches."""
    other_patterns: frozenset[str] = frozenset()
    """Patterns that the unknown name does not match."""
    unevaluated = "unevaluatedProperties"

    def subschemas(self, node: Node) -> tuple[Choice, bool]:
        """Return the subschemas with which ``node`` may evaluate the property, and whether it certainly does."""
        patterns = [(self.matches(pattern), each) for pattern, each in node.maps.get("patternProperties", {}).items()]
        certain = [each for matches, each in patterns if matches]
        if self.name is not None and self.name in node.maps.get("properties", {}):
            certain.append(node.maps["properties"][self.name])
        if certain:
            return (tuple(certain),), True
        possible = tuple((each,) for matches, each in patterns if matches is None)
        additional = node.single.get("additionalProperties")
        return ((*possible, (additional,)), True) if additional else (possible, False)

    def matches(self, pattern: str) -> bool | None:
        """Return whether the property's name matches a pattern, or None if that is not known."""
        if pattern == self.pattern:
            return True
        if pattern in self.other_patterns:
            return False
        if self.name is not None:
            return search(pattern, self.name)
        one, other = _LITERAL_PREFIX.fullmatch(pattern), _LITERAL_PREFIX.fullmatch(self.pattern or "")
        return False if one and other and not (one[1].startswith(other[1]) or other[1].startswith(one[1])) else None


Member = Item | Property


@dataclass(frozen=True, eq=False, kw_only=True)
class Values:
    """The JSON values that satisfy several subschemas together. By default, these are all values."""

    nodes: tuple[Node, ...] = ()
    negated: tuple[Node, ...] = ()
    """The subschemas that no value satisfies."""
    choices: tuple[Choice, ...] = ()
    kinds: frozenset[str] = KINDS
    listed: Mapping[str, Any] | None = None
    """The only possible values, by their keys, if an ``enum`` lists them."""

    @cached_property
    def key(self) -> Hashable:
        listed = None if self.listed is None else frozenset(self.listed)
        return frozenset(self.nodes), frozenset(self.negated), frozenset(self.choices), self.kinds, listed

    @cached_property
    def required(self) -> frozenset[str]:
        return frozenset(name for names in self.each("required") for name in names)

    @cached_property
    def possible_nodes(self) -> list[Node]:
        """The nodes, and the subschemas in the remaining choices."""
        options = [node for choice in self.choices for option in choice for node in option]
        return list(dict.fromkeys([*self.nodes, *self._applicable(options)]))

    @cached_property
    def applicable_nodes(self) -> list[Node]:
        """``possible_nodes``, and the other alternatives of ``anyOf``, which may match as well."""
        return list(self._applicable(self.possible_nodes))

    def each(self, keyword: str) -> list[Any]:
        return [node.values[keyword] for node in self.nodes if keyword in node.values]

    def of_kinds(self, kinds: Container[str]) -> list[Any] | None:
        """Return the values of these kinds, or None if they are not listed."""
        return None if self.listed is None else [each for each in self.listed.values() if kind_of(each) in kinds]

    def satisfying(self, *schemas: Node) -> Self:
        """Return those of the values that also satisfy ``schemas``."""
        known = set(self.nodes)
        added = [node for node in dict.fromkeys(n for each in schemas for n in each.conjuncts) if node not in known]
        kinds, listed = self.kinds.intersection(*(node.kinds for node in added)), self.listed
        for enum in (node.values["enum"] for node in added if "enum" in node.values):
            listed = enum if listed is None else {key: value for key, value in listed.items() if key in enum}
        if listed is not None:
            listed = {key: value for key, value in listed.items() if kind_of(value) in kinds}
            kinds = frozenset(map(kind_of, listed.values()))
        negated = (*self.negated, *(node.single["not"] for node in added if "not" in node.single))
        choices = (*self.choices, *(choice for node in added for choice in _choices(node)))
        return replace(self, nodes=(*self.nodes, *added), negated=negated, choices=choices, kinds=kinds, listed=listed)

    def cases(self, choice: Choice) -> Iterator[Self]:
        rest = replace(self, choices=tuple(each for each in self.choices if each is not choice))
        return (rest.satisfying(*option) for option in choice)

    def simple_cases(self) -> list[Self]:
        """Divide the values by kind, or individually if they are listed."""
        if self.listed is None:
            return [replace(self, kinds=frozenset({kind})) for kind in sorted(self.kinds)]
        return [
            replace(self, kinds=frozenset({kind_of(each)}), listed={key: each}) for key, each in self.listed.items()
        ]

    def bound(self, kind: str, *, lower: bool) -> Bound:
        """Return the tightest bound on the numbers of a kind, or on the sizes of its strings, arrays or objects."""
        names = [name for name in bound_keywords(kind) if is_lower(name) == lower]
        bounds = [Bound.of(name, value) for name in names for value in self.each(name)]
        if listed := self.of_kinds({kind}):
            sizes = listed if kind in NUMBERS else map(len, listed)
            bounds.append(Bound(min(size if lower else -size for size in sizes)))
        if lower and kind not in NUMBERS:
            bounds.append(Bound(len(self.required) if kind == "object" else 0))
        if not bounds:
            return Bound(-math.inf)
        value, is_exclusive = max(bounds)
        return Bound(math.floor(value) + 1 if is_exclusive else math.ceil(value)) if kind == "integer" else max(bounds)

    def has_contradictory_bounds(self, kind: str) -> bool:
        if not bound_keywords(kind):
            return False
        low, high = self.bound(kind, lower=True), self.bound(kind, lower=False)
        return low.value > -high.value or (low.value == -high.value and (low.is_exclusive or high.is_exclusive))

    def at(self, member: Member, is_ruled_out: Callable[[Node], bool] = lambda _: False) -> Values:
        """Return the values of an item or property, assuming that no subschema with ``is_ruled_out`` evaluates it."""
        if isinstance(member, Item) and member.index >= -self.bound("array", lower=False).value:
            return Values(kinds=frozenset())
        choices = []
        for node in self.nodes:
            options, is_certain = member.subschemas(node)
            if is_certain:
                choices.append(options)
            elif member.unevaluated in node.single and not evaluates(node, node.conjuncts, member):
                nodes = list(self._applicable([node], is_ruled_out))
                fallbacks = [(each.single[member.unevaluated],) for each in nodes if member.unevaluated in each.single]
                choices.append((*(option for each in nodes for option in member.subschemas(each)[0]), *fallbacks))
        undecided = Values(choices=tuple(dict.fromkeys(choice for choice in choices if len(choice) > 1)))
        return undecided.satisfying(*(node for choice in choices if len(choice) == 1 for node in choice[0]))

    def _applicable(self, roots: list[Node], is_ruled_out: Callable[[Node], bool] = lambda _: False) -> Iterator[Node]:
        """Yield the roots, and those of their subschemas that may apply to the same value."""
        known, seen, pending = set(self.nodes), set(roots), list(roots)
        for node in pending:  # grows during the iteration
            yield node
            one_of = node.lists.get("oneOf", ())
            below = [*node.lists.get("allOf", ()), *node.lists.get("anyOf", ())]
            below += [each for each in one_of if each in known] or one_of
            if condition := node.single.get("if"):
                below += [] if condition.negation in known else [condition, node.single["then"]]
                below += [] if condition in known else [node.single["else"]]
            pending += [each for each in below if each not in seen and not is_ruled_out(each)]
            seen.update(below)


def evaluates(owner: Node, nodes: Iterable[Node], member: Member) -> bool:
    """Return whether one of ``nodes`` certainly evaluates a member before the ``unevaluated`` keyword of ``owner``."""
    return any(
        member.subschemas(node)[1] or (node is not owner and member.unevaluated in node.single) for node in nodes
    )


def branches(node: Node) -> Choice:
    """Return the two options of a node's ``if``, each as a test and a subschema. Without ``if``, there are none."""
    test = node.single.get("if")
    return ((test, node.single["then"]), (test.negation, node.single["else"])) if test else ()


def _choices(node: Node) -> Iterator[Choice]:
    for keyword in ("anyOf", "oneOf"):
        if keyword in node.lists:
            yield tuple((each,) for each in node.lists[keyword])
    if "if" in node.single:
        yield branches(node)
