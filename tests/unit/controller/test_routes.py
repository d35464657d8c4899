"""Versioned routes: applying the changes since any known version yields the current state."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raylog.controller import routes
from raylog.controller.routes import Versioned

MAPPINGS = st.lists(st.dictionaries(st.sampled_from("abcdef"), st.integers(0, 3)), min_size=1, max_size=12)


@given(MAPPINGS)
def test_changes_since_any_version_lead_to_the_newest(mappings: list[dict[str, int]]) -> None:
    kept: Versioned[str, int] = Versioned()
    for version, mapping in enumerate(mappings):
        kept.replace_all(mapping, version)
    for version, mapping in enumerate(mappings):
        changed, gone = kept.since(version)
        now = {**mapping, **changed}
        assert {key: value for key, value in now.items() if key not in gone} == mappings[-1]
        assert not changed.keys() & set(gone)
    assert kept.since(len(mappings) - 1) == ({}, ())


def test_the_history_of_removed_keys_is_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(routes, "_GONE_MAX", 2)
    kept: Versioned[int, str] = Versioned()
    for version in range(1, 6):
        kept.replace_all({version: "there"}, version)
    assert kept.known_since == 3
    assert kept.since(3) == ({5: "there"}, (3, 4))
