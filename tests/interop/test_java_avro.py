"""Compares the registry's handling of Avro with Apache's Java library, which Confluent's registry uses."""

import json
from collections import Counter

import pytest

from raylog.model.errors import InvalidError
from raylog.registry.formats import worker
from raylog.registry.schema import AVRO, Resolved
from tests.interop.avro_pairs import schema_pair

PAIRS = 8000


@pytest.fixture(scope="module")
def cases(java, tmp_path_factory):
    """Each pair of schemas, with Java's text of both, and its verdicts in both directions."""
    folder, pairs = tmp_path_factory.mktemp("avro"), [schema_pair(seed) for seed in range(PAIRS)]
    (folder / "pairs").write_text(json.dumps(pairs))
    java("AvroVerdicts", str(folder / "pairs"), str(folder / "verdicts"))
    results = json.loads((folder / "verdicts").read_bytes())
    return [(pair, result[:2], result[2:]) for pair, result in zip(pairs, results, strict=True)]


def stored_text(schema: str) -> str | None:
    try:
        worker.check_new(Resolved(AVRO, schema))
        return worker.canonical(Resolved(AVRO, schema))
    except InvalidError, RecursionError:
        return None


def test_the_same_schemas_are_valid_and_have_the_same_text(cases) -> None:
    validities = Counter()
    for pair, texts, _ in cases:
        for schema, text in zip(pair, texts, strict=True):
            assert stored_text(schema) == text, schema
            validities[text is not None] += 1
    assert min(validities[True], validities[False]) > PAIRS / 5


def test_the_same_changes_are_compatible(cases) -> None:
    compared = Counter()
    for _, texts, verdicts in cases:
        for (reader, writer), is_compatible in zip((texts, texts[::-1]), verdicts, strict=True):
            if is_compatible is not None:
                found = worker.incompatibilities(Resolved(AVRO, reader), Resolved(AVRO, writer))
                assert (not found) == is_compatible, (reader, writer, found)
                compared[is_compatible] += 1
    assert min(compared[True], compared[False]) > PAIRS / 5
