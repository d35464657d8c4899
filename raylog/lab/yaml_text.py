"""Parses and writes the YAML of experiments: version 1.2, with the booleans of version 1.1."""

import io
import re
from typing import Any, Final

from ruamel.yaml import YAML
from ruamel.yaml.constructor import ConstructorError, SafeConstructor
from ruamel.yaml.error import MarkedYAMLError, YAMLError
from ruamel.yaml.nodes import ScalarNode
from ruamel.yaml.resolver import VersionedResolver
from ruamel.yaml.tag import Tag

from raylog.model.errors import InvalidError

_BOOLEAN: Final = re.compile(r"yes|Yes|YES|no|No|NO|on|On|ON|off|Off|OFF")


class _Resolver(VersionedResolver):
    """Reads ``no`` and ``off`` as false. As text, they would be true for a policy that takes them as an option."""

    def resolve(self, kind: Any, value: Any, implicit: Any) -> Any:
        if kind is ScalarNode and implicit[0] and _BOOLEAN.fullmatch(value):
            return Tag(suffix="tag:yaml.org,2002:bool")
        return super().resolve(kind, value, implicit)


class _Constructor(SafeConstructor):
    """Refuses a repeated key also beside the merge key ``<<``, where the library accepts it."""

    def flatten_mapping(self, node: Any) -> Any:
        seen: set[str] = set()
        for key, _ in node.value[len(node.merge or ()) :]:
            if isinstance(key, ScalarNode):
                if key.value in seen:
                    raise ConstructorError(None, None, f"the key '{key.value}' is repeated", key.start_mark)
                seen.add(key.value)
        return super().flatten_mapping(node)


def read_yaml(text: str, what: str) -> Any:
    """Parse YAML, which error messages refer to as ``what``. Raises InvalidError."""
    try:
        return _yaml().load(text)
    except RecursionError:
        raise InvalidError(f"{what} is not valid YAML: it is nested too deeply.") from None
    # The others are for an impossible date, a value that does not fit its tag, a nested key and an unknown version.
    except (YAMLError, ValueError, KeyError, TypeError, AssertionError) as error:
        hint = "; replace its non-breaking spaces with ordinary ones" if "\xa0" in text else ""
        raise InvalidError(f"{what} is not valid YAML: {_problem(error)}{hint}.") from error


def yaml_of(document: object) -> str:
    """Write a document that ``read_yaml`` reads back. Raises InvalidError for a value of another type."""
    text = io.StringIO()
    try:
        _yaml().dump(document, text)
    except YAMLError as error:
        raise InvalidError(f"A setting is invalid ({error}): use a number, text, a list or a dict.") from error
    return text.getvalue()


def _yaml() -> Any:
    yaml: Any = YAML(typ="safe", pure=True)
    yaml.Resolver, yaml.Constructor = _Resolver, _Constructor
    yaml.sort_base_mapping_type_on_output = False
    yaml.width = 120
    return yaml


def _problem(error: Exception) -> str:
    if isinstance(error, MarkedYAMLError) and error.problem_mark is not None:
        return f"{error.problem or error.context} in line {error.problem_mark.line + 1}"
    return " ".join(str(error).split())
