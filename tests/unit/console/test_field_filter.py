"""Filters on the fields of keys and values."""

import pytest

from raylog.console.field_filter import parse_filter
from raylog.console.record_reader import Found, Wanted, records_in
from raylog.console.search_decoder import SearchDecoder
from raylog.model.errors import InvalidError
from raylog.protocol.batches.records import Record, encode_batch
from raylog.registry.schema import AVRO, Resolved

VALUE = b"""{"id": 4611686018427387914, "proto_id": "4611686018427387914", "price": 0.10, "paid": true, "none": null,
"user": {"name": "Ann and Bo", "a.b": 1}, "items": [{"sku": "a"}, {"sku": "b"}], "tags": [], "key": 7, "zip": "01"}"""


def matches(where: str, value: bytes | None = VALUE) -> bool:
    found = [Found(0, Record(key=b"ann", value=value))]
    return bool(Wanted(conditions=parse_filter(where)).select_matches(1, found).rows)


@pytest.mark.parametrize(
    ("holds", "fails"),
    [
        ("id = 4611686018427387914", "id = 4611686018427387915"),
        ("value.id>4611686018427387913", "value.id>4611686018427387914"),
        ("proto_id <= 4611686018427387914", "proto_id <= 4611686018427387913"),
        ('proto_id == "4611686018427387914"', "proto_id > 5e18"),
        ("price = 0.1", "price != 0.1"),
        ("paid = true", "paid = 1"),
        ("none = null", 'none = "null"'),
        ("missing.inner = null", "missing < 1"),
        ('user.name = "Ann and Bo" AND key = ann', 'user.name = "Ann and Bo" and key = Ann'),
        ("user.name contains BO", "user contains Bo"),
        ('user."a.b" = 1', "user.a.b = 1"),
        ("items.sku = b", "items.sku != b"),
        ("items[1].sku = b", "items[0].sku = b"),
        ("tags != a", "items[2].sku = b"),
        ("value.key = 7", "key = 7"),
        ("zip = 01", "zip = 1"),
        ("user.name < B", "id < B"),
        ("id != __import__('os')", "__class__.__name__ = dict"),
    ],
)
def test_conditions(holds: str, fails: str) -> None:
    assert matches(holds)
    assert not matches(fails)


HEADERS = (
    *(("source", b"web"), ("via", b"a"), ("via", b"b"), ("trace.id", b"7")),
    *(("retry", b"true"), ("raw", b"\xff"), ("none", None)),
)


def record_matches(where: str, value: bytes | None) -> bool:
    found = [Found(0, Record(value=value, offset=2**62 + 5, headers=HEADERS))]
    return bool(Wanted(conditions=parse_filter(where)).select_matches(1, found).rows)


@pytest.mark.parametrize("value", [VALUE, None, b"\xff", b'{"headers": {"other": 1}}'])
@pytest.mark.parametrize(
    ("holds", "fails"),
    [
        (f".offset = {2**62 + 5}", f".offset = {2**62 + 4}"),
        (".offset > 5 and .headers.source = web", ".offset < 5 and .headers.source = web"),
        (".headers.source contains WE", ".headers.Source = web"),
        (".headers.via = b", ".headers.via != a"),
        ('.headers.trace.id > 6 and .headers."trace.id" = 7', ".headers.trace = 7"),
        ('.headers.retry = true and .headers.retry = "true"', ".headers.retry = false"),
        (".headers.raw != null", ".headers.raw contains x"),
        (".headers.none = null and .headers.missing = null", ".headers.source = null"),
        (".headers.source != app", "value.headers.source = web"),
        (".offset > 0", ".offset = null"),
    ],
)
def test_conditions_on_the_offset_and_headers(holds: str, fails: str, value: bytes | None) -> None:
    assert record_matches(holds, value)
    assert not record_matches(fails, value)


@pytest.mark.parametrize(
    ("value", "holds", "fails"),
    [
        (b'{"offset": 3}', "offset = 3", "offset > 3"),
        (b'{"offset": null}', "offset = null", "offset > 3"),
        (b'[{"offset": 3}, {}]', "offset = 3", "offset > 3"),
        (b'{"offset": {"line": 3}}', "offset.line = 3", "offset > 3"),
        (b'{"headers": {"source": "app"}}', "headers.source = app", "headers.source = web"),
        (b'{"headers": [{"source": "app"}]}', "headers[0].source = app", "headers.source = web"),
        (b'{"headers": "web"}', "headers = web", "headers = null"),
        (b'{"offset": 3}', ".offset > 3", ".offset = 3"),
        (b"{}", "offset != 5", "offset > 3"),
        (None, "headers.source = null", "headers.source = web"),
    ],
)
def test_only_a_leading_dot_selects_the_record_instead_of_its_value(
    value: bytes | None, holds: str, fails: str
) -> None:
    assert record_matches(holds, value)
    assert not record_matches(fails, value)


def test_values_that_are_not_json_objects() -> None:
    assert matches("value = null", None)
    assert matches("value contains 1e9", b"1e99999999999999999999999")
    assert matches("a = null", b"[" * 100_000)
    assert not matches("a != 1", b"\xff")


@pytest.mark.parametrize(
    "where",
    [
        *("id", "id =", "= 1", "a..b = 1", "a = b c", "a = 1 and", "a = 1 or b = 2", 'a = "b', r'a = "\x"', "a = 'b'"),
        *(".id = 1", ".key = a", ".headers = a", ".headers[0] = a", ".offset.line = 1"),
    ],
)
def test_a_malformed_filter_is_explained(where: str) -> None:
    with pytest.raises(InvalidError, match="The filter is invalid at"):
        parse_filter(where)


@pytest.mark.parametrize(
    "encoded",
    [
        Record(key=b"\0\0\0\0\1\xf6\x01"),
        Record(key=b"k" * 200, value=b"\0\0\0\0\1\xf6\x01", timestamp_ms=1 << 40),
        Record(value=b"\xf6\x01", headers=(("__value_schema_id", b"\0\0\0\0\1"),)),
    ],
)
def test_a_search_skips_only_batches_without_schema_ids(encoded: Record) -> None:
    wanted, decoder = Wanted(text="123"), SearchDecoder(lambda _: Resolved(AVRO, '"long"'))
    plain = [Record(key=b"", value=b"hay" * 50), Record()]
    assert records_in(0, encode_batch(plain), 0, 9, wanted.batch_filter(decoder))[0] == []
    found, _ = records_in(0, encode_batch([*plain, encoded]), 0, 9, wanted.batch_filter(decoder))
    assert len(wanted.select_matches(3, found, decoder).rows) == 1


def selects(where: str, record: Record, decoder: SearchDecoder | None = None) -> bool:
    return bool(Wanted(conditions=parse_filter(where)).select_matches(1, [Found(0, record)], decoder).rows)


@pytest.mark.parametrize(
    ("where", "selected", "others"),
    [
        ("{} = 1.10", b"1.10", [b"1.1", b"1.100", b'"1.1"']),
        ("{} = 12e3", b"12e3", [b"12000", b"12E3"]),
        ('{} = "12e3"', b"12e3", [b"12000"]),
        ("{} != 1.10", b"1.1", [b"1.10"]),
        ("{} = 0", b"0", [b"-0", b"0.0"]),
        ("{} > 9", b"10", [b"8", b"x"]),
        ("{} contains 2e", b"12e3", [b"12000"]),
        ("{} = null", None, [b"null", b"[null]", b"", b"\xff"]),
        ("{} != null", b"\xff", [None]),
        ("{} != null", b"null", [None]),
        ('{} = "null"', b"null", [None]),
        ('{} = "true"', b"true", [b"false"]),
        ('{} = "[1]"', b"[1]", [b"1"]),
        ("{} contains red", b"\x1b[31mred", [b"\xffred"]),
    ],
)
def test_keys_values_and_headers_without_a_schema_are_text(
    where: str, selected: bytes | None, others: list[bytes | None]
) -> None:
    for data in (selected, *others):
        for name in ("key", "value", ".headers.ver"):
            record = Record(key=data, value=data, headers=(("ver", data),))
            assert selects(where.format(name), record) == (data == selected), (name, data)


def test_a_string_equals_only_the_same_text_unless_it_is_an_avro_decimal() -> None:
    assert matches("ver = 1.10", b'{"ver": "1.10"}')
    assert not matches("ver = 1.10", b'{"ver": "1.1"}')
    assert matches("value = ann", b'"ann"')
    string = SearchDecoder(lambda _: Resolved(AVRO, '"string"'))
    assert selects("value = 1.1", Record(value=b"\0\0\0\0\1\x061.1"), string)
    assert not selects("value = 1.10", Record(value=b"\0\0\0\0\1\x061.1"), string)
    decimal = '{"type": "bytes", "logicalType": "decimal", "precision": 4, "scale": 2}'
    assert selects("value = 1.1", Record(value=b"\0\0\0\0\1\x02\x6e"), SearchDecoder(lambda _: Resolved(AVRO, decimal)))


def test_json_may_contain_an_unescaped_delete_character() -> None:
    assert matches("id = 1", b'{"id": 1, "note": "\x7f"}')
