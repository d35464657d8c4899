"""Pickling for the values that roles exchange through Ray, which must stay compatible between versions during an
upgrade.

Python pickles a frozen, slotted dataclass as the list of its field values. These rules follow:

- Never change such a class's module, name or field order.
- Add new fields at the end, where earlier versions ignore them, with a default for values that earlier versions send.
- Do not send an instance of a new class until all roles know it. Give its field a None or empty default.
- Never change a named tuple.
"""

from collections.abc import Callable, Sequence
from dataclasses import MISSING, fields
from typing import Any, Final, TypeVar

C = TypeVar("C")
_set: Final = object.__setattr__


def sent(**earlier: object) -> Callable[[type[C]], type[C]]:
    """Return a decorator that lets different Raylog versions exchange pickled instances of a frozen, slotted dataclass.

    An instance from an older version lacks the newer fields. Each missing field gets its value from ``earlier`` if it
    is named there, and otherwise its default.
    """

    def mark(cls: type[C]) -> type[C]:
        # The default implementation looks up the fields for each instance, which dominates the cost of large messages.
        known = fields(cls)  # type: ignore[arg-type]
        names = [field.name for field in known]

        def get_state(self: Any) -> Sequence[object]:
            return [getattr(self, name) for name in names]

        def set_state(self: Any, state: Sequence[object]) -> None:
            for name, value in zip(names, state, strict=False):
                _set(self, name, value)
            for field in known[len(state) :]:
                default = field.default if field.default_factory is MISSING else field.default_factory()
                _set(self, field.name, earlier.get(field.name, default))

        cls.__getstate__ = get_state  # type: ignore[method-assign]
        cls.__setstate__ = set_state  # type: ignore[attr-defined]
        return cls

    return mark
