import json

from tests.harness.schema_registry import avro, record_type
from tests.harness.tables import open_tables, records


def test_a_union_of_numbers_has_a_numeric_column_and_keeps_its_branch(catalog):
    schema = record_type(n=["int", "long", "null"], all={"type": "array", "items": ["long", "double"]})
    values = [avro(schema, {"n": n, "all": [n, 0.5]}) for n in (1, 2**40)]
    open_tables(catalog, schema=json.dumps(schema)).add(records(values), {0: 2})
    rows = catalog.load_table(("shop", "orders")).scan().to_arrow().to_pydict()
    assert (rows["n"], rows["all"]) == ([1, 2**40], [[1.0, 0.5], [2.0**40, 0.5]])
    assert rows["n_union"] == [{"int": 1, "long": None}, {"int": None, "long": 2**40}]
    assert [name for name in rows if name.startswith("n")] == ["n", "n_union"]
