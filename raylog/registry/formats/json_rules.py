"""Decides whether one JSON Schema accepts every value that another allows.

The rules try to prove each of the reader's keywords from the writer's, and report a problem where they cannot. They
make a few assumptions in order to agree with Confluent's registry, which docs/guides/schema-registry.md lists.
"""

from collections import deque
from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from fractions import Fraction
from functools import partial
from itertools import chain, islice
from typing import Any, Final

from raylog.registry.formats.json_nodes import ANYTHING, NOTHING, NUMBERS, Identity, Node, root_of
from raylog.registry.formats.json_values import (
    Bound,
    Choice,
    Item,
    Member,
    Property,
    Values,
    bound_keywords,
    branches,
    evaluates,
    is_lower,
    search,
)

_PROBLEMS_MAX: Final = 20
_FINITE_KINDS: Final = {"null": ("null",), "boolean": ("false", "true")}

Problem = tuple[str, str]
"""A path relative to the compared schemas, and what is wrong there."""


def incompatibilities(reader: Mapping[str, Any], writer: Mapping[str, Any], *, is_lenient: bool) -> list[str]:
    """Return the reasons why the JSON Schema ``reader`` cannot read data that was written with ``writer``.

    With ``is_lenient``, optional properties may be added and removed, whether or not their object allows additional
    properties.
    """
    problems = _Comparison(_Memory(), is_lenient=is_lenient).problems(root_of(reader), _values_of(root_of(writer)))
    return [f"At #{path}, {text}." for path, text in problems]


@dataclass(slots=True)
class _Memory:
    identity: Identity = field(default_factory=Identity)
    results: dict[Hashable, list[Problem]] = field(default_factory=dict)
    depths: dict[Hashable, int] = field(default_factory=dict)
    """The comparisons in progress, each with the depth of its value within the whole value."""
    assumed: set[Hashable] = field(default_factory=set)
    """The comparisons that were assumed to succeed while they were in progress."""


@dataclass(frozen=True, slots=True)
class _Comparison:
    memory: _Memory
    is_lenient: bool = False
    is_exact: bool = False
    """Whether to make no assumptions. Under a negation, an assumption would turn into its opposite."""
    depth: int = 0

    def problems(self, reader: Node, writer: Values) -> list[Problem]:
        memory, key = self.memory, (reader, writer.key, self.is_exact)
        if key in memory.depths:
            if memory.depths[key] == self.depth:
                return [("", "the schema refers to itself for the same value")]
            memory.assumed.add(key)  # by induction, since the value is smaller
            return []
        if key not in memory.results:
            memory.depths[key], count = self.depth, len(memory.results)
            found = list(dict.fromkeys(islice(self._compare(reader, writer), _PROBLEMS_MAX)))
            if found and key in memory.assumed:  # the pairs that passed meanwhile may have relied on this one
                later = [memory.results.popitem() for _ in range(len(memory.results) - count)]
                memory.results.update(each for each in later if each[1])
            del memory.depths[key]
            memory.results[key] = found
        return memory.results[key]

    @property
    def _exact(self) -> _Comparison:
        return replace(self, is_lenient=False, is_exact=True)

    @property
    def _deeper(self) -> _Comparison:
        return replace(self, depth=self.depth + 1)

    def _is_among(self, node: Node, others: Iterable[Node]) -> bool:
        return any(self.memory.identity.holds(node, other) for other in others)

    def _compare(self, reader: Node, writer: Values) -> Iterator[Problem]:
        if not writer.kinds or self._is_among(reader, writer.nodes):
            return
        for node in reader.conjuncts:
            if not self._is_among(node, writer.nodes):
                yield from self._by_cases(partial(self._keywords, node), writer, writer.choices)
                if test := node.single.get("if"):
                    yield from _below(node.label, self._branch(node.single["then"], test, writer))
                    yield from _below("else", self._branch(node.single["else"], test.negation, writer))
                for keyword in ("anyOf", "oneOf"):
                    if keyword in node.lists:
                        yield from self._alternatives(node.lists[keyword], keyword, writer)

    def _by_cases(
        self, check: Callable[[Values], Iterable[Problem]], writer: Values, choices: Sequence[Choice]
    ) -> list[Problem]:
        """Return no problems if ``check`` passes for all the values together, or for each option of one choice.

        Choices are combined only if they are nested, because all combinations would take exponential time.
        """
        found = list(check(writer))
        if not found or self._is_empty(writer):
            return []
        return self._split(check, writer, choices) if choices else found

    def _split(
        self, check: Callable[[Values], Iterable[Problem]], writer: Values, choices: Sequence[Choice]
    ) -> list[Problem]:
        found: list[Problem] = []
        nested = slice(len(writer.choices) - 1, None)
        for choice in choices:
            results = (self._by_cases(check, case, case.choices[nested]) for case in writer.cases(choice))
            if not (failed := next(filter(None, results), [])):
                return []
            found = found or failed
        return found

    def _is_empty(self, writer: Values) -> bool:
        if all(map(writer.has_contradictory_bounds, writer.kinds)):
            return True
        positive = replace(writer, negated=(), choices=())
        if any(not self._exact.problems(node, positive) for node in writer.negated):
            return True
        members = (writer.at(Property(name)) for name in sorted(writer.required))
        return writer.kinds == {"object"} and any(not self._exact._deeper.problems(NOTHING, each) for each in members)

    # Subschemas for the same value

    def _keywords(self, reader: Node, writer: Values) -> Iterator[Problem]:
        if (rejected := writer.kinds - reader.kinds) and (self.is_exact or not _implies_type(writer, reader.kinds)):
            yield "", f"the reader accepts {_types(reader.kinds)}, but the writer allows {_types(rejected)}"
        kinds = writer.kinds & reader.kinds
        yield from _constraints(reader, writer, kinds)
        if "object" in kinds:
            yield from self._objects(reader, writer)
        if "array" in kinds:
            yield from self._arrays(reader, writer)
        if "not" in reader.single and self._exact.problems(NOTHING, writer.satisfying(reader.single["not"])):
            yield "/not", "the reader excludes more values than the writer"

    def _branch(self, reader: Node, test: Node, writer: Values) -> list[Problem]:
        """Compare a branch of the reader's ``if`` with those of the writer's values that pass the branch's ``test``."""
        # If the writer has the same test, its branch decides. Searching its other conditions would take quadratic time.
        conditions = dict.fromkeys(option for node in writer.nodes for option in branches(node))
        same = [option for option in conditions if self.memory.identity.holds(option[0], test)]
        values = writer.satisfying(test, *(node for option in same for node in option))
        if same:
            values = replace(
                values, choices=tuple(each for each in values.choices if conditions.keys().isdisjoint(each))
            )
        return self.problems(reader, values)

    def _alternatives(self, readers: Sequence[Node], keyword: str, writer: Values) -> list[Problem]:
        for written in (node.lists[keyword] for node in writer.nodes if keyword in node.lists):
            if len(written) == len(readers) and all(map(self.memory.identity.holds, readers, written)):
                return []
        # Like Confluent's registry, assume that the alternatives of oneOf do not overlap, unless it replaces anyOf.
        may_overlap = keyword == "oneOf" and (self.is_exact or _has_only_any_of(writer))
        fingerprints, order = [each.fingerprint() for each in readers], deque(range(len(readers)))

        def accepts(at: int, case: Values) -> bool:
            if self.problems(readers[at], case):
                return False
            others = (*readers[:at], *readers[at + 1 :]) if may_overlap else ()
            return not any(self._exact.problems(NOTHING, case.satisfying(other)) for other in others)

        def is_accepted(case: Values) -> bool:
            # Trying the likeliest alternative first keeps the comparison of wide unions linear.
            own = {node.fingerprint() for node in case.nodes}
            for at in chain((at for at, each in enumerate(fingerprints) if each in own), order):
                if accepts(at, case):
                    order.rotate(-order.index(at) - 1)
                    return True
            return False

        def check(case: Values) -> list[Problem]:
            if is_accepted(case) or (len(parts := case.simple_cases()) != 1 and all(map(is_accepted, parts))):
                return []
            alike = [each for each in readers if _values_of(each).kinds & case.kinds]
            if len(alike) == 1 and (details := self.problems(alike[0], case)):
                return details
            count = "none or several" if may_overlap else "none"
            return [(f"/{keyword}", f"the writer allows values that match {count} of the reader's alternatives")]

        return self._split(check, writer, writer.choices) if writer.choices else self._by_cases(check, writer, ())

    def _evaluating(self, reader: Node, writer: Values) -> list[Node]:
        """Return the reader's node, and those of its subschemas that certainly apply to each of the writer's values."""
        found = list(reader.conjuncts)
        for node in found:  # grows during the iteration
            applied = [each for each in node.alternatives if not self.problems(each, writer)]
            if condition := node.single.get("if"):
                if not self._exact.problems(condition, writer):
                    applied += [condition, node.single["then"]]
                elif not self._exact.problems(condition.negation, writer):
                    applied.append(node.single["else"])
            found += [part for each in applied for part in each.conjuncts if part not in found]
        return found

    # Subschemas for properties and items

    def _objects(self, reader: Node, writer: Values) -> Iterator[Problem]:
        declared, patterns = reader.maps.get("properties", {}), reader.maps.get("patternProperties", {})
        for name in sorted(reader.values.get("required", frozenset()) - writer.required):
            if self.is_exact or not any(node.has_default for node in declared.get(name, ANYTHING).conjuncts):
                yield f"/properties/{name}", "only the reader requires the property, and it has no default"
        if names := reader.single.get("propertyNames"):
            written = (node.single["propertyNames"] for node in writer.nodes if "propertyNames" in node.single)
            texts = Values(kinds=frozenset({"string"})).satisfying(*written)
            yield from _below("propertyNames", self._deeper.problems(names, texts))
        if declared or patterns or "additionalProperties" in reader.single:
            written_names = _declared(writer.possible_nodes)
            members = [Property(name) for name in _declared([*writer.applicable_nodes, reader])]
            members += [Property(pattern=pattern) for pattern in patterns]
            for member in (*members, Property(other_patterns=frozenset(patterns))):
                for subschema in _required_of(reader, member):
                    is_new, is_removed = member.name not in written_names, member.name not in declared
                    yield from self._property(member, subschema, writer.at(member), is_new, is_removed)
        if rest := reader.single.get("unevaluatedProperties"):
            nodes, written_names = self._evaluating(reader, writer), _declared(writer.possible_nodes)
            others = frozenset(pattern for node in nodes for pattern in node.maps.get("patternProperties", {}))
            for member in (*map(Property, _declared(writer.applicable_nodes)), Property(other_patterns=others)):
                if not evaluates(reader, nodes, member):
                    values = self._unevaluated(reader, writer, member)
                    yield from self._property(member, rest, values, member.name not in written_names, True)

    def _property(
        self, member: Property, reader: Node, writer: Values, is_new: bool, is_removed: bool
    ) -> Iterator[Problem]:
        if not (problems := self._deeper.problems(reader, writer)):
            return
        if member.name is not None:
            path, subject = f"properties/{member.name}", "the property"
        else:
            path = "additionalProperties" if member.pattern is None else f"patternProperties/{member.pattern}"
            subject = "a rule for these properties"
        if is_new and not writer.choices and all(self._is_among(node, [ANYTHING]) for node in writer.nodes):
            if not self.is_lenient:
                yield f"/{path}", f"only the reader has {subject}, and the writer allows additional properties"
        elif is_removed and not reader.kinds:
            if not self.is_lenient:
                yield f"/{path}", f"only the writer has {subject}, and the reader forbids additional properties"
        else:
            yield from _below(path, problems)

    def _unevaluated(self, reader: Node, writer: Values, member: Member) -> Values:
        """Return the writer's values for a member, in the cases where the reader does not evaluate it."""
        # If one of the writer's subschemas evaluates the member, then so does an identical subschema of the reader.
        shared = [*reader.conjuncts[1:], *(each for node in reader.conjuncts for each in node.alternatives)]
        return writer.at(member, lambda node: self._is_among(node, shared))

    def _arrays(self, reader: Node, writer: Values) -> Iterator[Problem]:
        rest = reader.single.get("unevaluatedItems")
        nodes = self._evaluating(reader, writer) if rest else [reader]
        fallbacks = [node.single["contains"] for node in nodes if "containsEvaluates" in node.values]
        length = max(len(node.lists.get("prefixItems", ())) for node in (*nodes, *writer.applicable_nodes))
        for item in map(Item, range(length + 1)):  # the last stands for all later positions
            path = "items" if item.index == length else f"items/{item.index}"
            options, is_certain = item.subschemas(reader)
            if is_certain:
                yield from _below(path, self._deeper.problems(options[0][0], writer.at(item)))
            elif rest and not evaluates(reader, nodes, item):
                values = self._unevaluated(reader, writer, item)
                if all(self._deeper.problems(each, values) for each in fallbacks):
                    yield from _below(path, self._deeper.problems(rest, values))
        if "contains" in reader.single:
            yield from self._deeper._contains(reader, writer)

    def _contains(self, reader: Node, writer: Values) -> Iterator[Problem]:
        wanted, least, most = (
            reader.single["contains"],
            reader.values.get("minContains", 1),
            reader.values.get("maxContains"),
        )
        written = [(node.single["contains"], node.values) for node in writer.nodes if "contains" in node.single]
        enough = (each for each, bounds in written if bounds.get("minContains", 1) >= least)
        if least and all(self.problems(wanted, _values_of(each)) for each in enough):
            yield "/contains", "the writer allows fewer matching items than the reader requires"
        if most is not None and -writer.bound("array", lower=False).value > most:
            few = (each for each, bounds in written if bounds.get("maxContains", most + 1) <= most)
            if all(self._exact.problems(each, _values_of(wanted)) for each in few):
                yield "/maxContains", "the writer allows more matching items than the reader"


def _constraints(reader: Node, writer: Values, kinds: frozenset[str]) -> Iterator[Problem]:
    """Yield a problem for each keyword without subschemas that may reject one of the writer's values of ``kinds``."""
    keywords = reader.values
    for kind in sorted(kinds):
        for name in bound_keywords(kind):
            if name in keywords and Bound.of(name, keywords[name]) > writer.bound(kind, lower=is_lower(name)):
                yield f"/{name}", "the reader's bound is tighter than the writer's"
    if "string" in kinds and "pattern" in keywords and keywords["pattern"] not in writer.each("pattern"):
        texts = writer.of_kinds({"string"})
        if texts is None or not all(search(keywords["pattern"], text) for text in texts):
            yield "/pattern", "the reader has a pattern that the writer lacks"
    if "array" in kinds and "uniqueItems" in keywords and not writer.each("uniqueItems"):
        yield "/uniqueItems", "only the reader requires unique items"
    if kinds & NUMBERS and (step := keywords.get("multipleOf")):

        def is_multiple(number: float) -> bool:
            return Fraction(str(number)) % Fraction(str(step)) == 0

        steps, numbers = writer.each("multipleOf") + ([] if "fraction" in kinds else [1]), writer.of_kinds(NUMBERS)
        if not any(map(is_multiple, steps)) and (numbers is None or not all(map(is_multiple, numbers))):
            yield "/multipleOf", f"the writer allows numbers that are not multiples of {step}"
    if "enum" in keywords:
        if writer.listed is None and writer.kinds - _FINITE_KINDS.keys():
            yield "/enum", "only the reader limits the values to a list"
        elif (
            missing := set(writer.listed or (key for kind in writer.kinds for key in _FINITE_KINDS[kind]))
            - keywords["enum"].keys()
        ):
            yield "/enum", f"the reader lacks the value {min(missing)}"


def _required_of(reader: Node, member: Property) -> list[Node]:
    """Return the reader's subschemas that a property must be shown to satisfy."""
    patterns = reader.maps.get("patternProperties", {})
    if member.pattern is not None:
        return [patterns[member.pattern]]
    found = [node for option in member.subschemas(reader)[0] for node in option]
    return [*found, *(node for pattern, node in patterns.items() if member.matches(pattern) is None)]


def _declared(nodes: Iterable[Node]) -> dict[str, None]:
    return dict.fromkeys(name for node in nodes for name in node.maps.get("properties", {}))


def _implies_type(writer: Values, kinds: frozenset[str]) -> bool:
    """Return whether the writer has no ``type``, and only the keywords of one type, which ``kinds`` includes."""
    implied = frozenset(kind for node in writer.applicable_nodes for kind in node.implied_kinds)
    return (len(implied) == 1 or implied == NUMBERS) and implied <= kinds


def _has_only_any_of(writer: Values) -> bool:
    lists = (node.lists for node in writer.nodes)
    undecided = {
        name
        for each in lists
        for name in ("anyOf", "oneOf")
        if len(each.get(name, ())) > 1 and set(each[name]).isdisjoint(writer.nodes)
    }
    return undecided == {"anyOf"}


def _values_of(node: Node) -> Values:
    return Values().satisfying(node)


def _types(kinds: frozenset[str]) -> str:
    names = (kinds - NUMBERS) | {"number"} if "fraction" in kinds else kinds
    return " or ".join(sorted(names)) or "nothing"


def _below(path: str, problems: Iterable[Problem]) -> Iterator[Problem]:
    return ((f"/{path}{rest}", text) for rest, text in problems)
