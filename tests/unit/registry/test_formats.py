"""Each format's printing, validation and compatibility verdicts."""

import base64
import json

import pytest

from raylog.model.errors import InvalidError
from raylog.registry.formats.worker import canonical, check_new, descriptors, incompatibilities
from raylog.registry.schema import AVRO, JSON, PROTOBUF, Resolved
from tests.harness.schema_registry import record_type, schema_registry

INT, TEXT = {"type": "integer"}, {"type": "string"}
PROTO3 = """syntax = "proto3"; package shop; // a comment
import "google/protobuf/timestamp.proto"; import "confluent/meta.proto"; import "google/type/date.proto";
option java_package = "x.é";
message Order {
  message Before { enum Kind { option allow_alias = true; A = 0; B = 0 [deprecated = true]; reserved 5 to max; } }
  map<string, Before> by_name = 9;
  message After {}
  optional int64 id = 1 [json_name = "ID", (confluent.field_meta) = { tags: ["PII"], doc: "a \\"b\\"" }];
  oneof when { google.protobuf.Timestamp at = 3; google.type.Date day = 2; }
  reserved 20 to 22, 30; reserved "old";
}
service Shop { rpc Watch (Order) returns (stream Order) { option deprecated = true; } }"""
PROTO2 = r"""syntax = "proto2"; import "google/protobuf/descriptor.proto";
message M { required string a = 1 [default = "x\n\"é"]; optional bytes b = 2 [default = "\xff"];
  optional double c = 3 [default = -inf, (unit) = "m"]; repeated int32 d = 4 [packed = true]; extensions 100 to max; }
extend google.protobuf.FieldOptions { optional string unit = 50000; }"""
EDITION = 'edition = "2023"; message M { int32 a = 1 [features.field_presence = IMPLICIT]; reserved b; }'


def of_json(type_, schema, **imports):
    return Resolved(type_, json.dumps(schema), tuple((name, json.dumps(each)) for name, each in imports.items()))


def proto(fields, syntax="proto3", imports=()):
    return Resolved(PROTOBUF, f'syntax = "{syntax}"; message M {{ {fields} }}', imports)


def open_object(*required, **properties):
    return {"type": "object", "properties": properties, "required": required}


def closed_object(*required, **properties):
    return {**open_object(*required, **properties), "additionalProperties": False}


def test_avro_is_printed_in_javas_order():
    field = {"x": 1, "default": None, "type": ["null", {"type": "string"}, "a.R"], "name": "f", "order": "ascending"}
    assert canonical(of_json(AVRO, {"aliases": ["a.Q"], "fields": [field], "name": "a.R", "type": "record"})) == (
        '{"type":"record","name":"R","namespace":"a","fields":[{"name":"f","type":["null","string","R"],'
        '"default":null,"x":1}],"aliases":["Q"]}'
    )


def test_an_avro_alias_is_relative_to_its_types_namespace():
    renamed, old = of_json(AVRO, {**record_type("a.New"), "aliases": ["Old"]}), of_json(AVRO, record_type("a.Old"))
    assert incompatibilities(renamed, old) == []
    assert "NAME_MISMATCH" in incompatibilities(old, renamed)[0]


@pytest.mark.parametrize("text", [PROTO3, PROTO2, EDITION], ids=["proto3", "proto2", "edition"])
def test_protobuf_text_and_descriptor_give_one_text_that_loses_nothing(text):
    given = Resolved(PROTOBUF, text)
    printed, descriptor = canonical(given), descriptors(given)[-1]
    assert canonical(Resolved(PROTOBUF, base64.b64encode(descriptor).decode())) == printed
    assert descriptors(Resolved(PROTOBUF, printed))[-1] == descriptor


def test_a_map_may_be_spelled_as_javas_client_spells_it():
    entry = "message AEntry { option map_entry = true; string key = 1; int32 value = 2; }"
    assert canonical(proto(f"repeated .M.AEntry a = 1; {entry}")) == canonical(proto("map<string, int32> a = 1;"))
    with_later_message = proto(f"repeated .M.AEntry a = 1; {entry} message Later {{}}")
    assert canonical(with_later_message) == with_later_message.text


def test_connects_options_need_no_import():
    field = 'int32 a = 1 [(confluent.field_meta) = { params: [{ key: "connect.type", value: "int8" }] }];'
    assert '"int8"' in canonical(proto(field))


def test_normalised_protobuf_has_its_fields_in_order():
    assert canonical(proto("int32 b = 2; int32 a = 1;"), True) == canonical(proto("int32 a = 1; int32 b = 2;"))


@pytest.mark.parametrize(
    ("schema", "reason"),
    [
        (Resolved(AVRO, "{"), "not valid JSON"),
        (Resolved(AVRO, "[" * 101 + "1" + "]" * 101), "more than 100 levels"),
        (of_json(AVRO, record_type(a="Missing")), "'Missing' is undefined"),
        (of_json(AVRO, record_type("a-b")), "is not a name"),
        (of_json(AVRO, ["int", "int"]), "already in Union"),
        (of_json(AVRO, {**record_type(), "fields": [{"name": "a", "type": "int", "default": "1"}]}), "default of"),
        (of_json(JSON, {"type": "text"}), r"at \$.type"),
        (of_json(JSON, {"$ref": "#/definitions/none"}), "neither in the schema"),
        (proto("int32 a = 1; int32 b = 1;"), "line 1: Field number 1 has already been used"),
        (proto("Missing a = 1;"), "is not defined"),
        (Resolved(PROTOBUF, "nonsense"), "neither .proto text"),
    ],
)
def test_an_invalid_schema_is_rejected_with_the_reason(schema, reason):
    with pytest.raises(InvalidError, match=reason):
        check_new(schema._replace(text=canonical(schema)))


def test_references_never_resolve_to_files_or_urls(tmp_path, monkeypatch):
    (tmp_path / "a.json").write_text("{}")
    (tmp_path / "a.proto").write_text('syntax = "proto3";')
    monkeypatch.chdir(tmp_path)
    with schema_registry() as server:
        server.answers["/a.json"] = {}
        targets = ("a.json", (tmp_path / "a.json").as_uri(), f"{server.url}/a.json")
        schemas = [of_json(JSON, {"$schema": targets[2], "$ref": target}) for target in targets]
        paths = ("a.proto", f"{tmp_path}/a.proto", f"../../../../..{tmp_path}/a.proto")
        for schema in (*schemas, *(Resolved(PROTOBUF, f'syntax = "proto3"; import "{path}";') for path in paths)):
            with pytest.raises(InvalidError):
                canonical(schema)
        assert server.asked == []


@pytest.mark.parametrize(
    ("old", "new", "is_compatible"),
    [
        ("int32 a = 1;", "int32 renamed = 1; string b = 2;", True),
        ("int32 a = 1; int32 b = 2;", "optional uint64 a = 1;", True),
        ("optional int32 a = 1;", "E a = 1; enum E { X = 0; }", True),
        ("string a = 1;", "repeated bytes a = 1;", True),
        ("map<string, int32> a = 1;", "map<string, int64> b = 1;", True),
        ("M a = 1;", "oneof o { M a = 1; int32 b = 2; }", True),
        ("int32 a = 1;", "sint32 a = 1;", False),
        ("int32 a = 1;", "repeated int32 a = 1;", False),
        ("map<string, int32> a = 1;", "map<string, string> a = 1;", False),
        ("message N {}", "", False),
        ("N a = 1; message N {}", "M a = 1; message N {}", False),
        ("oneof o { int32 a = 1; int32 b = 2; }", "oneof o { int32 a = 1; }", False),
        ("int32 a = 1; int32 b = 2;", "oneof o { int32 a = 1; int32 b = 2; }", False),
        ("int32 a = 1; oneof o { int32 b = 2; }", "oneof o { int32 a = 1; int32 b = 2; }", False),
    ],
)
def test_protobuf_verdicts(old, new, is_compatible):
    assert (not incompatibilities(proto(new), proto(old))) == is_compatible


def test_protobuf_checks_packages_required_fields_and_imports():
    def importing(kind):
        text = 'syntax = "proto3"; import "m.proto"; message Outer { M m = 1; }'
        return Resolved(PROTOBUF, text, (("m.proto", proto(f"{kind} a = 1;").text),))

    assert incompatibilities(importing("string"), importing("int32"))
    assert not incompatibilities(importing("int64"), importing("int32"))
    assert incompatibilities(proto("required int32 a = 1;", "proto2"), proto("", "proto2"))
    assert incompatibilities(proto("", "proto2"), proto("required int32 a = 1;", "proto2"))
    assert incompatibilities(Resolved(PROTOBUF, "package a;"), Resolved(PROTOBUF, "package b;"))


@pytest.mark.parametrize(
    ("narrow", "wide"),
    [
        (INT, {"type": "number"}),
        (INT, {}),
        (INT, {"type": ["null", "integer"]}),
        ({"oneOf": [INT, TEXT]}, {"oneOf": [TEXT, {"type": "null"}, INT]}),
        ({"allOf": [TEXT, {"maxLength": 3}]}, TEXT),
        ({**INT, "maximum": 5, "minimum": 0}, {**INT, "maximum": 6}),
        ({**INT, "minimum": 0}, INT),
        ({"multipleOf": 0.3}, {"multipleOf": 0.1}),
        ({**TEXT, "pattern": "a"}, TEXT),
        ({**TEXT, "enum": ["a"]}, {**TEXT, "enum": ["b", "a"]}),
        ({"const": 1}, {"enum": [1, True]}),
        ({"not": {"type": "number"}}, {"not": INT}),
        (open_object(a=INT), open_object()),
        (closed_object(), closed_object(a=INT)),
        (closed_object(), closed_object("a", a={**INT, "default": 0})),
        (closed_object(a=INT), open_object(a=INT)),
        (open_object("a", a=INT), open_object(a=INT)),
        (closed_object(x1=INT), {**closed_object(), "patternProperties": {"^x": {"type": "number"}}}),
        ({"dependencies": {"a": ["b", "c"]}}, {"dependencies": {"a": ["b"]}}),
        ({"items": INT, "uniqueItems": True}, {"items": INT}),
        ({"items": [INT, TEXT]}, {"items": [INT]}),
        (open_object(a=INT, next={"$ref": "#"}), open_object(a={"type": "number"}, next={"$ref": "#"})),
    ],
)
def test_a_json_schema_may_be_widened_but_not_narrowed(narrow, wide):
    assert incompatibilities(of_json(JSON, wide), of_json(JSON, narrow)) == []
    assert incompatibilities(of_json(JSON, narrow), of_json(JSON, wide))


def test_a_failed_alternative_leaves_no_assumption_about_a_recursive_type():
    a, b = ({"$ref": f"#/definitions/{name}"} for name in "ab")

    def schema(p, value):
        types = {"a": open_object(b=b, value=value), "b": open_object(a=a)}
        return of_json(JSON, {**open_object(p=p, q=b), "definitions": types})

    assert incompatibilities(schema({"anyOf": [a, open_object()]}, INT), schema(a, TEXT))


def test_the_lenient_policy_lets_only_optional_properties_come_and_go():
    def reads(reader, writer):
        return not incompatibilities(of_json(JSON, reader), of_json(JSON, writer), True)

    assert reads(open_object(a=INT), open_object())
    assert reads(closed_object(), closed_object(a=INT))
    assert not reads(open_object("a", a=INT), open_object())
    assert not reads(open_object(a=INT), open_object(a=TEXT))


@pytest.mark.parametrize("identity", [{}, {"$id": "https://shop.example/schemas/order.json"}])
def test_json_references_are_compared_by_their_contents(identity):
    def order(city):
        place = {**open_object(city={"$ref": "#/definitions/city"}), "definitions": {"city": city}}
        return of_json(JSON, {**identity, **open_object(at={"$ref": "place.json"})}, **{"place.json": place})

    assert incompatibilities(order(TEXT), order(TEXT)) == []
    assert incompatibilities(order(INT), order(TEXT)) == [
        "At #/properties/at/properties/city, the reader accepts integer, but the writer allows string."
    ]
