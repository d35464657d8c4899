"""Keeps the registry from issuing an id that another copy of ``_schemas`` may have issued.

A *lineage* is one topic in one bucket, written only by Raylog's registry. It loses no acknowledged change, so its ids
can be consecutive. A promotion, restore or branch starts a new lineage, which cannot know what its predecessor issued
after the last copied record, or goes on issuing. So it *skips* ids, by raising the floor above which it issues them.
An import does the same, because the other registry may have issued higher ids than those imported.
"""

from typing import Final

from raylog.model.runtime.clock import Random
from raylog.registry import records
from raylog.registry.records import OTHER_CONTEXTS, Pair
from raylog.registry.schema import NUMBER_MAX
from raylog.registry.state import RegistryState

MARGIN: Final = 1_000_000
"""The least number of ids to skip. The predecessor would need this many further schemas in one context to catch up."""
_SPREAD_DIVISOR: Final = 32
"""A skip adds a random number, up to this fraction of the remaining ids. That separates lineages which start from the
same records and cannot know of each other, such as two restores of one backup. There is room for about 200 skips."""


def first_lineage(lineage: str) -> Pair:
    """Return the record that starts a lineage without a predecessor. Its ids begin with 1."""
    return records.of_lineage(lineage, {})


def next_lineage(state: RegistryState, lineage: str, rng: Random) -> Pair:
    """Return the record that starts a lineage after the records in ``state``. It skips ids in every context, including
    those that only the predecessor knows."""
    contexts = sorted({OTHER_CONTEXTS, *state.highest_ids, *state.id_floors})
    return records.of_lineage(lineage, {context: _skip(state.last_id(context), rng) for context in contexts})


def after_import(state: RegistryState, context: str, schema_id: int, rng: Random) -> list[Pair]:
    """Return the records that keep a context's new ids at least ``MARGIN`` above an imported one."""
    if state.last_id(context) >= schema_id + MARGIN:
        return []
    return [records.of_lineage(state.lineage, state.id_floors | {context: _skip(schema_id, rng)})]


def _skip(schema_id: int, rng: Random) -> int:
    least = min(schema_id + MARGIN, NUMBER_MAX)
    return least + rng.randint(0, (NUMBER_MAX - least) // _SPREAD_DIVISOR)
