"""Every format must match its golden bytes, and data from a newer Raylog is rejected with a clear message.

The files are never regenerated (``tests.golden.golden`` explains how a format gets a new version). These tests also
fail if a library encodes the same Arrow table differently. In that case, first check that older readers can read the
new bytes.
"""

import re
from pathlib import Path

import pytest

from raylog.model.errors import NewerFormatError
from raylog.storage.keys import ObjectKind
from raylog.storage.slot_format import SlotKind, decode_header
from tests.golden.collection import EARLIER, GOLDEN
from tests.golden.golden import FILES

DOCUMENT = (Path(__file__).parents[3] / "docs" / "format.md").read_text(encoding="utf-8")
HEADINGS = re.findall(r"^#+ (.+)$", DOCUMENT, re.MULTILINE)

every = pytest.mark.parametrize("golden", GOLDEN, ids=lambda golden: golden.file)


@every
def test_the_golden_file_can_be_read(golden):
    assert golden.read(golden.path.read_bytes()) == golden.value


@pytest.mark.parametrize("golden", [g for g in GOLDEN if g.write], ids=lambda golden: golden.file)
def test_the_writer_reproduces_the_golden_file(golden):
    assert golden.write() == golden.path.read_bytes()


@pytest.mark.parametrize(
    ("golden", "what"), [(g, what) for g in GOLDEN for what in g.newer], ids=lambda value: getattr(value, "file", value)
)
def test_a_newer_format_is_rejected_with_advice(golden, what):
    newer = golden.newer[what](golden.path.read_bytes())
    assert newer != golden.path.read_bytes()
    with pytest.raises(NewerFormatError, match="use a newer Raylog"):
        golden.read(newer)


@every
def test_the_format_is_documented(golden):
    assert golden.section in HEADINGS


def test_every_written_version_has_a_rejection_case():
    assert [g.file for g in GOLDEN if g.write and g.has_version and not g.newer] == []


def test_no_file_is_left_over():
    assert sorted(path.name for path in FILES.iterdir()) == sorted([*(golden.file for golden in GOLDEN), *EARLIER])


def test_every_kind_of_object_and_slot_has_a_golden_file():
    """A new object kind needs a golden file, whose name starts with the key's folder or with the name of the kind."""
    names = " ".join(golden.file for golden in GOLDEN)
    without_format = {ObjectKind.MOMENT, ObjectKind.SELF_TEST, ObjectKind.UNKNOWN}
    assert [kind for kind in ObjectKind if kind not in without_format and f"{kind}-v" not in names] == []
    objects = [golden.path.read_bytes() for golden in GOLDEN if golden.path.read_bytes().startswith(b"RAYLOG\r\n")]
    assert {decode_header(data, "k").kind for data in objects} == set(SlotKind)
