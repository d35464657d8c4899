"""Confluent's REST API, request by request."""

import hashlib
import json
from uuid import UUID

import pytest

from raylog.registry.ids import MARGIN
from tests.harness.built_in_registry import Api
from tests.harness.schema_registry import record_type

RULE = {"name": "positive", "kind": "CONDITION", "mode": "WRITE", "type": "CEL", "expr": "message.a > 0"}


def test_a_schema_has_one_id_in_all_subjects_and_is_found_in_every_way(registry, name):
    schema = record_type(name, a="int")
    text = json.dumps(schema, separators=(",", ":"))
    guid = str(UUID(bytes=hashlib.md5(text.encode()).digest()))
    first = registry.post(f"/subjects/{name}/versions", schema, references=None, unknown=1)
    number = first["id"]
    assert (first["guid"], first["schema"], first["version"], first["schemaType"]) == (guid, text, 1, "AVRO")
    assert registry.register(name, json.dumps(schema, indent=4)) == registry.register(f"{name}/é b", schema) == number
    assert registry.get(f"/subjects/{name}/versions") == [1]
    paths = (f"/schemas/ids/{number}?subject={name}", f"/schemas/guids/{guid}", f"/subjects/{name}/versions/latest")
    for path in (*paths, f"/subjects/{name}/versions/-1", f"/subjects/{name}/versions/1/"):
        assert registry.get(path) == first
    assert registry.post(f"/subjects/{name}", schema) == first
    assert (
        registry.get(f"/schemas/ids/{number}/schema") == registry.get(f"/subjects/{name}/versions/1/schema") == schema
    )
    assert registry.get(f"/schemas/ids/{number}/subjects") == [name, f"{name}/é b"]
    assert registry.get(f"/schemas/ids/{number}/versions?limit=1") == [{"subject": name, "version": 1}]
    assert registry.get(f"/schemas/guids/{guid}/ids") == [{"context": ".", "id": number}]
    assert registry.get(f"/schemas/ids/{number}?fetchMaxId=True")["maxId"] == number
    assert registry.get(f"/subjects?subjectPrefix={name}&offset=1&limit=-1") == [f"{name}/é b"]
    assert registry.get(f"/schemas?subjectPrefix={name}&limit=1") == [first]


def test_the_same_text_has_different_ids_in_different_formats(registry, name):
    schema = {"type": "string", "title": name}
    assert registry.register(name, schema) != registry.register(f"{name}2", schema, schemaType="JSON")


def test_the_server_describes_itself(registry):
    assert (registry.get("/"), registry.get("/associations/resources/-/orders")) == ({}, [])
    assert sorted(registry.get("/schemas/types")) == ["AVRO", "JSON", "PROTOBUF"]
    assert (registry.get("/config"), registry.get("/mode")) == (
        {"compatibilityLevel": "BACKWARD"},
        {"mode": "READWRITE"},
    )
    assert len(registry.get("/v1/metadata/id")["scope"]["clusters"]["kafka-cluster"]) == 22


@pytest.mark.parametrize(
    ("method", "path", "body", "code"),
    [
        ("GET", "/nothing", None, 404),
        ("PUT", "/subjects", {}, 405),
        ("GET", "/subjects?limit=x", None, 400),
        ("GET", "/subjects/none/versions", None, 40401),
        ("GET", "/subjects/none/versions/1", None, 40401),
        ("POST", "/subjects/none", {"schema": '"int"'}, 40401),
        ("DELETE", "/config/none", None, 40401),
        ("GET", "/subjects/s/versions/9", None, 40402),
        ("POST", "/compatibility/subjects/s/versions/9", {"schema": '"int"'}, 40402),
        ("GET", "/schemas/ids/99999", None, 40403),
        ("GET", "/schemas/guids/x", None, 40403),
        ("POST", "/subjects/s", {"schema": '"long"'}, 40403),
        ("GET", "/config/s", None, 40408),
        ("GET", "/mode/s", None, 40409),
        ("POST", "/subjects/s/versions", {"schema": '"string"'}, 40901),
        ("POST", "/subjects/s/versions", {"schema": "{}", "schemaType": "JSON"}, 40901),
        ("POST", "/subjects/s/versions", [], 400),
        ("POST", "/subjects/s/versions", {"schema": "\ud800"}, 400),
        ("POST", "/subjects/s/versions", {"schema": '"long"', "id": "x"}, 400),
        ("POST", "/subjects/s/versions", {}, 42201),
        ("POST", "/subjects/s/versions", {"schema": {"type": "int"}}, 42201),
        ("POST", "/subjects/s/versions", {"schema": "[" * 100_000}, 42201),
        ("POST", "/subjects/s/versions", {"schema": '"int"', "schemaType": "XML"}, 42201),
        ("POST", "/subjects/s/versions", {"schema": '"int"', "references": [{"name": "a"}]}, 42201),
        ("POST", "/subjects/s/versions", {"schema": '"int"', "metadata": {"properties": [1]}}, 42201),
        ("POST", "/subjects/s/versions", {"schema": '"long"', "version": 7}, 42201),
        ("GET", "/subjects/s/versions/0", None, 42202),
        ("DELETE", "/subjects/s/versions/first", None, 42202),
        ("PUT", "/config", {"compatibility": "SIDEWAYS"}, 42203),
        ("PUT", "/mode", {"mode": "OFF"}, 42204),
        ("POST", "/subjects/s/versions", {"schema": '"long"', "id": 77}, 42205),
        ("POST", "/subjects/a%00b/versions", {"schema": '"int"'}, 42208),
        ("POST", "/subjects/:.only:/versions", {"schema": '"int"'}, 42208),
        ("POST", "/subjects/s/versions", {"schema": " " * 2**20 + '"int"'}, 42209),
        ("POST", "/subjects/s/versions", {"schema": " " * 2**22}, 42209),
        ("POST", "/subjects/s/versions", {"schema": '"int"', "ruleSet": {"domainRules": [RULE, RULE]}}, 42210),
    ],
)
def test_bad_requests_get_confluents_codes_and_change_nothing(registry, method, path, body, code):
    registry.register("s", '"int"')
    assert registry.call(method, path, body) == code
    assert registry.get("/subjects/s/versions") == [1]


def test_a_web_form_cannot_register_a_schema(registry):
    assert Api(registry.url, headers={"Content-Type": "text/plain"}).post("/subjects/form/versions", '"int"') == 415


@pytest.mark.parametrize(
    ("level", "accepted"),
    [
        ("NONE", {"int", "long", "float", "double", "string"}),
        ("BACKWARD", {"long", "float", "double"}),
        ("BACKWARD_TRANSITIVE", {"float", "double"}),
        ("FORWARD", {"int", "long"}),
        ("FORWARD_TRANSITIVE", {"int"}),
        ("FULL", {"long"}),
        ("full_transitive", set()),
    ],
)
def test_each_level_checks_its_direction_and_versions(registry, name, level, accepted):
    registry.put(f"/config/{name}", compatibility="NONE")
    for kind in ("int", "float", "long"):
        registry.register(name, {"type": kind})
    assert registry.put(f"/config/{name}", compatibility=level) == {"compatibility": level.upper()}
    for kind in ("int", "long", "float", "double", "string"):
        found = registry.post(f"/compatibility/subjects/{name}/versions?verbose=true", {"type": kind})
        assert found["is_compatible"] == (kind in accepted) == (not found["messages"])
    assert registry.delete(f"/config/{name}") == {"compatibilityLevel": level.upper()}
    assert registry.get(f"/config/{name}?defaultToGlobal=true") == {"compatibilityLevel": "BACKWARD"}
    assert registry.post("/compatibility/subjects/new/versions/latest", '"int"') == {"is_compatible": True}


def test_deletion_is_soft_first_and_an_id_is_never_reused(registry, name):
    old, new = (registry.register(name, record_type(name, a=kind)) for kind in ("int", "long"))
    subject, second = f"/subjects/{name}", f"/subjects/{name}/versions/2"
    assert (registry.delete(f"{subject}?permanent=true"), registry.delete(f"{second}?permanent=true")) == (40405, 40407)
    assert [registry.delete(f"{subject}/versions/latest"), registry.delete(second)] == [2, 40406]
    assert (registry.get(second), registry.get(f"{second}?deleted=true")["id"]) == (40402, new)
    assert [registry.get(f"{subject}/versions?{flag}=true") for flag in ("deleted", "deletedOnly")] == [[1, 2], [2]]
    assert [registry.delete(subject), registry.delete(subject)] == [[1], 40404]
    assert name not in registry.get("/subjects")
    assert name in registry.get("/subjects?deletedOnly=true")
    assert registry.get(f"/schemas/ids/{old}")["id"] == old
    assert registry.delete(f"{subject}?permanent=true") == [1, 2]
    assert registry.get(f"/schemas/ids/{old}") == 40403
    assert registry.register(name, record_type(name, a="string")) == new + 1


@pytest.mark.parametrize("paths", [[""], ["/versions/1", "/versions/2"]], ids=["subject", "versions"])
def test_a_subject_keeps_its_settings_until_its_last_version_is_deleted_permanently(registry, name, paths):
    for kind in ("int", "long"):
        registry.register(name, record_type(name, a=kind))
    assert registry.put(f"/config/{name}", compatibility="full") == {"compatibility": "FULL"}
    registry.put(f"/mode/{name}", mode="READWRITE")
    for path in (*paths, *(f"{each}?permanent=true" for each in paths)):
        assert registry.get(f"/config/{name}") == {"compatibilityLevel": "FULL"}
        assert registry.get(f"/mode/{name}") == {"mode": "READWRITE"}
        registry.delete(f"/subjects/{name}{path}")
    assert (registry.get(f"/config/{name}"), registry.get(f"/mode/{name}")) == (40408, 40409)


def test_a_soft_deleted_schema_returns_with_its_id_as_a_new_version(registry, name):
    number = registry.register(name, record_type(name))
    registry.delete(f"/subjects/{name}")
    assert (registry.register(name, record_type(name)), registry.get(f"/subjects/{name}/versions")) == (number, [2])
    assert registry.get(f"/subjects/{name}/versions?deleted=true") == [2]


def test_version_minus_one_returns_a_subject_to_an_earlier_schema(registry, name):
    registry.put(f"/config/{name}", compatibility="NONE")
    versions = f"/subjects/{name}/versions"
    assert [registry.post(versions, text)["version"] for text in ('"int"', '"long"', '"int"')] == [1, 2, 1]
    assert [registry.post(versions, '"int"', version=-1)["version"] for _ in range(2)] == [3, 3]
    for path in (versions, versions, f"/subjects/{name}"):
        assert registry.post(path, '"string"')["metadata"] == {"properties": {"confluent:version": "4"}}


def test_a_schema_that_only_another_registry_accepts_can_be_imported_and_used(registry, name):
    lax = {**record_type(), "fields": [{"name": "a", "type": "string", "default": None}]}
    assert registry.post(f"/subjects/{name}/versions", lax) == 42201
    assert not registry.post(f"/compatibility/subjects/{name}/versions?verbose=true", lax)["is_compatible"]
    registry.put(f"/mode/:.{name}:", mode="IMPORT")
    registry.register(f":.{name}:{name}", lax, id=900_000)
    registry.delete(f"/mode/:.{name}:")
    assert registry.register(f":.{name}:{name}", lax) == registry.post(f"/subjects/{name}", lax)["id"] == 900_000
    assert registry.get("/schemas/ids/900000") == 40403, "only a subject selects another context"


def test_a_referenced_schema_is_resolved_and_cannot_be_deleted(registry, name):
    place, references = record_type("Place", city="string"), [{"name": "Place", "subject": name, "version": -1}]
    assert registry.post(f"/subjects/{name}2/versions", record_type(at="Place"), references=references) == 42201
    registry.register(name, place)
    number = registry.register(f"{name}2", record_type(at="Place"), references=references)
    assert registry.get(f"/schemas/ids/{number}")["references"][0]["version"] == 1
    assert registry.get(f"/schemas/ids/{number}/schema?format=resolved") == record_type(at=place)
    assert registry.post(f"/subjects/{name}2", record_type(at=place))["id"] == number
    assert registry.get(f"/subjects/{name}/versions/1/referencedby") == [number]
    assert registry.delete(f"/subjects/{name}") == registry.delete(f"/subjects/{name}/versions/1") == 42206
    of_json = {"schemaType": "JSON", "references": references}
    assert registry.post(f"/subjects/{name}3/versions", {"$ref": "Place"}, **of_json) == 42201, "Place is Avro"
    many = [{"name": f"n{at}", "subject": name, "version": 1} for at in range(101)]
    assert registry.post(f"/subjects/{name}3/versions", '"int"', references=many) == 42201
    assert registry.delete(f"/subjects/{name}2") == registry.delete(f"/subjects/{name}") == [1]
    assert registry.delete(f"/subjects/{name}?permanent=true") == 42206, "consumers can still fetch the referrer by id"


def test_normalisation_ignores_the_order_of_properties(registry, name):
    one, other = {"type": "int", "b": 1, "a": 2}, {"type": "int", "a": 2, "b": 1}
    number = registry.register(name, one)
    assert registry.post(f"/subjects/{name}", other) == 40403
    assert registry.post(f"/subjects/{name}?normalize=True", other)["id"] == number
    registry.put(f"/config/{name}", normalize=True)
    assert registry.register(name, other) == number


def test_a_context_has_its_own_ids_and_settings(registry, name):
    registry.register("s", '"int"')
    assert registry.register(f":.{name}:{name}", record_type(name)) == 1
    assert registry.get(f"/contexts/.{name}/subjects") == [f":.{name}:{name}"]
    for path in (f"/contexts/.{name}/schemas/ids/1/schema", f"/schemas/ids/1/schema?subject={name}"):
        assert registry.get(path) == record_type(name)
    assert registry.get("/schemas/ids/1/schema") != record_type(name)
    registry.put(f"/contexts/.{name}/config", compatibility="FULL")
    assert registry.get(f"/config/:.{name}:x?defaultToGlobal=true") == {"compatibilityLevel": "FULL"}
    assert registry.get("/config") == {"compatibilityLevel": "BACKWARD"}
    assert f".{name}" in registry.get("/contexts")
    assert registry.delete(f"/contexts/.{name}") == 42211
    for query in ("", "?permanent=true"):
        registry.delete(f"/subjects/:.{name}:{name}{query}")
    assert registry.delete(f"/contexts/.{name}") is None
    assert f".{name}" not in registry.get("/contexts")


def test_an_import_keeps_ids_versions_and_text(registry, name):
    context, text = f"/contexts/.{name}", '{ "type": "int" }'
    versions = f"{context}/subjects/a/versions"
    assert registry.put(f"{context}/mode", mode="IMPORT") == {"mode": "IMPORT"}
    for _ in range(2):
        found = registry.post(versions, text, id=500, version=7)
        assert (found["id"], found["version"], found["schema"]) == (500, 7, text)
    assert registry.post(versions, '"string"') == registry.post(versions, '"string"', id=500) == 42205
    assert registry.post(versions, '"string"', id=9, version=7) == 42207
    assert registry.post(versions, '"string"', id=9, version=2)["id"] == 9
    registry.put(f"{context}/mode", mode="READWRITE")
    assert registry.post(versions, '"int"')["id"] == 500
    assert registry.post(versions, '"long"')["id"] > 500 + MARGIN, "the source may have deleted higher ids"
    assert registry.get(versions) == [2, 7, 8]
    assert registry.put(f"{context}/mode", mode="IMPORT") == 42205
    assert registry.put(f"{context}/mode?force=true", mode="IMPORT") == {"mode": "IMPORT"}


def test_a_read_only_subject_still_serves_producers_of_its_schemas(registry, name):
    number = registry.register(name, '"int"')
    registry.put(f"/mode/{name}", mode="READONLY")
    assert registry.register(name, '"int"') == number
    assert registry.post(f"/subjects/{name}/versions", '"long"') == registry.delete(f"/subjects/{name}") == 42205
    assert registry.delete(f"/mode/{name}") == {"mode": "READONLY"}
    assert registry.register(name, '"long"') != number


def test_metadata_and_rules_are_inherited_and_groups_are_checked_apart(registry, name):
    registry.put(f"/config/{name}", compatibilityGroup="major", overrideMetadata={"properties": {"owner": "shop"}})
    registry.register(name, '"int"', metadata={"properties": {"major": "1"}}, ruleSet={"domainRules": [RULE]})
    second = registry.post(f"/subjects/{name}/versions", '"long"')
    assert second["metadata"] == {"properties": {"major": "1", "owner": "shop"}}
    assert second["ruleSet"] == {"domainRules": [{**RULE, "disabled": False}]}
    assert registry.register(name, '"long"') == second["id"]
    assert registry.post(f"/subjects/{name}/versions", '"string"') == 40901
    registry.register(name, '"string"', metadata={"properties": {"major": "2"}})
    assert registry.get(f"/subjects/{name}/metadata?key=major&value=1") == second


def test_an_alias_stands_for_its_subject(registry, name):
    number = registry.register(name, '"int"')
    registry.put(f"/config/{name}-alias", alias=name)
    assert registry.get(f"/subjects/{name}-alias/versions/latest")["id"] == number


def test_a_restarted_registry_has_the_same_contents(registry, name):
    registry.register(name, '"int"')
    paths = ("/schemas?deleted=true", "/subjects", "/contexts")
    before = [registry.get(path) for path in paths]
    registry.restart()
    assert [registry.get(path) for path in paths] == before
