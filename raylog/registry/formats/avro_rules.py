"""Decides whether one Avro schema can read the data of another, by the specification's rules for schema resolution.

The checker in Apache's library compares every pair of union branches, which takes quadratic time, and is satisfied by
any branch that fits. A decoder instead selects one branch by its name, so these rules compare only that branch. They
also reject ambiguous aliases, which decoders resolve in different ways. Each reason starts with Apache's code for it,
where there is one.
"""

from collections import defaultdict, deque
from collections.abc import Iterator, Mapping
from typing import Any, Final

_NAMED: Final = ("record", "enum", "fixed")
_PROMOTIONS: Final[Mapping[str, tuple[str, ...]]] = {
    "int": ("long", "float", "double"),
    "long": ("float", "double"),
    "float": ("double",),
    "string": ("bytes",),
    "bytes": ("string",),
}
"""The other types that can read each primitive type."""


def incompatibilities(reader: Any, writer: Any) -> list[str]:
    """Return the reasons why ``reader`` cannot read the data of ``writer``. Both are ``avro.schema.Schema`` objects."""
    return list(_Comparison(reader).reasons(writer))


class _Comparison:
    def __init__(self, reader: Any) -> None:
        self._reader = reader
        self._pending: deque[tuple[Any, Any, str]] = deque()
        """The reader's type, the writer's type and the location of each comparison that is still to be made."""
        self._branches: dict[int, dict[tuple[str, str], list[Any]]] = {}
        self._aliased: dict[str, list[Any]] = defaultdict(list)
        """The reader's types that have each alias."""
        for each in _named_types(reader):
            for alias in _aliases(each):
                self._aliased[alias].append(each)

    def reasons(self, writer: Any) -> Iterator[str]:
        self._pending.append((self._reader, writer, "the top level"))
        seen = set()
        while self._pending:
            read, written, place = self._pending.popleft()
            if (pair := (id(read), id(written))) not in seen:
                seen.add(pair)
                yield from self._compare(read, written, place)

    def _compare(self, reader: Any, writer: Any, place: str) -> Iterator[str]:
        if writer.type == "union":
            self._pending.extend((reader, branch, place) for branch in writer.schemas)
        elif reader.type == "union":
            yield from self._select_branch(reader, writer, place)
        elif reader.type != writer.type:
            if reader.type not in _PROMOTIONS.get(writer.type, ()):
                yield f"TYPE_MISMATCH at {place}: the reader has {_shown(reader)}, but the writer has {_shown(writer)}."
        elif reader.type == "array":
            self._pending.append((reader.items, writer.items, place))
        elif reader.type == "map":
            self._pending.append((reader.values, writer.values, place))
        elif reader.type in _NAMED:
            yield from self._compare_named(reader, writer, place)

    def _select_branch(self, union: Any, writer: Any, place: str) -> Iterator[str]:
        if id(union) not in self._branches:
            self._branches[id(union)] = _branches_by_name(union)
        if writer.type in _NAMED:
            keys = [(writer.type, writer.fullname), (writer.type, writer.name)]
        else:
            keys = [(kind, "") for kind in (writer.type, *_PROMOTIONS.get(writer.type, ()))]
        branches = self._branches[id(union)]
        match next((branches[key] for key in keys if key in branches), []):
            case []:
                yield f"MISSING_UNION_BRANCH at {place}: the reader's union lacks {_shown(writer)}."
            case [branch]:
                self._pending.append((branch, writer, place))
            case [first, second, *_]:
                yield _ambiguous(place, f"the writer's {_shown(writer)}", _name(first), _name(second))

    def _compare_named(self, reader: Any, writer: Any, place: str) -> Iterator[str]:
        # Java renames a writer's type wherever it occurs, if any of the reader's types has its name as an alias. It
        # may then apply the aliases again to the new name, as it does for fields.
        names = (writer.fullname, reader.fullname)
        rivals = [each for name in names for each in self._aliased.get(name, ()) if each is not reader]
        if reader.name != writer.name and writer.fullname not in _aliases(reader):
            yield f"NAME_MISMATCH at {place}: the reader has {_shown(reader)}, but the writer has {_shown(writer)}."
        elif rivals:
            yield _ambiguous(place, f"the writer's {_shown(writer)}", _name(reader), _name(rivals[0]))
        elif reader.type == "record":
            yield from self._compare_fields(reader, writer)
        elif reader.type == "fixed":
            if reader.size != writer.size:
                yield f"FIXED_SIZE_MISMATCH at {place}: the reader has {reader.size} bytes, the writer {writer.size}."
        elif "default" not in reader.props and (missing := set(writer.symbols) - set(reader.symbols)):
            yield f"MISSING_ENUM_SYMBOLS at {place}: the reader's {_shown(reader)} lacks {', '.join(sorted(missing))}."

    def _compare_fields(self, reader: Any, writer: Any) -> Iterator[str]:
        written, record = writer.fields_dict, _name(reader)
        has_writers_name = writer.fullname in (reader.fullname, *_aliases(reader))
        aliased = {alias: each.name for each in reader.fields for alias in _aliases(each) if alias != each.name}
        for field in reader.fields:
            place = f"{record}.{field.name}"
            match [name for name in dict.fromkeys((field.name, *_aliases(field))) if name in written]:
                case [] if not field.has_default:
                    yield f"READER_FIELD_MISSING_DEFAULT_VALUE at {place}: the writer lacks the field."
                case [name] if (rival := aliased.get(field.name) or aliased.get(name, field.name)) != field.name:
                    yield _ambiguous(place, f"the writer's field {name}", field.name, rival)
                case [name] if name != field.name and not has_writers_name:
                    yield (
                        f"NAME_MISMATCH at {place}: Java ignores the field's alias, because the record has another "
                        f"namespace. Add the alias {_name(writer)} to the record."
                    )
                case [name]:
                    self._pending.append((field.type, written[name].type, place))
                case [first, second, *_]:
                    yield _ambiguous(place, "the reader's field", f"the writer's {first}", second)


def _branches_by_name(union: Any) -> dict[tuple[str, str], list[Any]]:
    """Index a union's branches by their kind, together with each name that can select them or an empty name."""
    branches = defaultdict(list)
    for branch in dict(zip(map(id, union.schemas), union.schemas, strict=True)).values():
        for name in {branch.fullname, branch.name, *_aliases(branch)} if branch.type in _NAMED else {""}:
            branches[branch.type, name].append(branch)
    return branches


def _named_types(root: Any) -> list[Any]:
    found, pending = {}, [root]
    while pending:
        each = pending.pop()
        if each.type == "union":
            pending += each.schemas
        elif each.type in ("array", "map"):
            pending.append(each.items if each.type == "array" else each.values)
        elif each.type in _NAMED and each.fullname not in found:
            found[each.fullname] = each
            pending += (field.type for field in each.props.get("fields", ()))
    return list(found.values())


def _aliases(type_or_field: Any) -> list[str]:
    return list(type_or_field.props.get("aliases", ()))


def _name(named: Any) -> str:
    """Return a type's full name, without the placeholder that ``avro_format`` gives to the empty namespace."""
    return str(named.fullname.removeprefix("_."))


def _shown(schema: Any) -> str:
    return f"{schema.type} {_name(schema)}" if schema.type in _NAMED else str(schema.type)


def _ambiguous(place: str, subject: str, first: str, second: str) -> str:
    return f"AMBIGUOUS_NAME at {place}: {subject} matches both {first} and {second}. Change the aliases to select one."
