"""The ``/subjects`` and ``/compatibility`` endpoints."""

from typing import Any

from raylog.model.acls import Operation
from raylog.registry import deletion, ids
from raylog.registry.call import Call, handles, integer
from raylog.registry.contracts import property_of
from raylog.registry.errors import Code, RegistryError
from raylog.registry.records import Pair, Version
from raylog.registry.schema import LATEST, NUMBER_MAX, Schema, is_descriptor
from raylog.registry.state import RegistryState
from raylog.registry.subjects import DEFAULT_CONTEXT, context_of, qualified


@handles("GET", "/subjects")
async def list_subjects(call: Call) -> Any:
    def is_deleted(subject: str) -> bool:
        return all(version.is_deleted for version in call.state.subjects[subject].values())

    wanted = _deletion_states(call)
    return call.page([subject for subject in call.matching_subjects() if is_deleted(subject) in wanted])


@handles("GET", "/subjects/*/versions")
async def list_versions(call: Call, name: str) -> Any:
    wanted = _deletion_states(call)
    versions = call.state.existing_versions(call.subject(name, Operation.DESCRIBE), with_deleted=True in wanted)
    return call.page([version.number for version in versions if version.is_deleted in wanted])


@handles("GET", "/subjects/*/versions/*")
async def get_version(call: Call, name: str, number: str) -> Any:
    return await call.described(_version(call, name, number, with_deleted=call.flag("deleted")))


@handles("GET", "/subjects/*/versions/*/schema")
async def get_text(call: Call, name: str, number: str) -> Any:
    return (await get_version(call, name, number))["schema"].encode()


@handles("GET", "/subjects/*/versions/*/referencedby")
async def list_referrers(call: Call, name: str, number: str) -> Any:
    referrers = call.state.referrers([_version(call, name, number, with_deleted=_number(number) != LATEST)])
    return call.page(sorted({each.id for each in referrers if call.flag("deleted") or not each.is_deleted}))


@handles("GET", "/subjects/*/metadata")
async def get_by_metadata(call: Call, name: str) -> Any:
    wanted = list(zip(call.query.getall("key", []), call.query.getall("value", []), strict=False))
    subject = call.subject(name, Operation.DESCRIBE)
    for version in reversed(call.state.existing_versions(subject, with_deleted=call.flag("deleted"))):
        if all(property_of(version.schema.metadata, key) == value for key, value in wanted):
            return await call.described(version)
    raise RegistryError(Code.NO_SCHEMA, "Schema not found")


@handles("POST", "/subjects/*")
async def look_up(call: Call, name: str) -> Any:
    subject = call.state.in_any_context(call.subject(name, Operation.DESCRIBE))
    registrar = call.registrar(call.state, subject)
    return await call.described(await registrar.look_up(_schema(call, subject), with_deleted=call.flag("deleted")))


@handles("POST", "/subjects/*/versions")
async def register(call: Call, name: str) -> Any:
    subject = call.subject(name, Operation.WRITE)
    if (context := context_of(subject)) != DEFAULT_CONTEXT and context not in call.state.highest_ids:
        call.caller.require(Operation.ALTER_CONFIGS, "")  # the number of contexts is limited
    schema, schema_id, number = _schema(call, subject), max(_wanted(call, "id"), 0), _wanted(call, "version")

    async def plan(state: RegistryState) -> tuple[list[Pair], Version]:
        written, version = await call.registrar(state, subject).register(schema, schema_id, number)
        if written and schema_id:
            written += ids.after_import(state, context, schema_id, call.log.rng)
        return written, version

    version = await call.log.change(plan)
    # Confluent's Python client caches the response, and can read a Protobuf schema only as a base64 descriptor.
    return await call.described(version) | ({"schema": schema.text} if is_descriptor(schema.type, schema.text) else {})


@handles("DELETE", "/subjects/*")
async def delete_subject(call: Call, name: str) -> Any:
    subject, is_permanent = call.subject(name, Operation.DELETE), call.flag("permanent")
    return await call.change(lambda state: deletion.delete_subject(state, subject, is_permanent=is_permanent))


@handles("DELETE", "/subjects/*/versions/*")
async def delete_version(call: Call, name: str, number: str) -> Any:
    subject, wanted, is_permanent = call.subject(name, Operation.DELETE), _number(number), call.flag("permanent")
    return await call.change(lambda state: deletion.delete_version(state, subject, wanted, is_permanent=is_permanent))


@handles("POST", "/compatibility/subjects/*/versions", "/compatibility/subjects/*/versions/*")
async def check(call: Call, name: str, number: str = "") -> Any:
    subject = call.subject(name, Operation.DESCRIBE)
    versions = call.state.versions(subject)
    if number and _number(number) == LATEST:
        versions = versions[-1:]
    elif number and not (versions := [each for each in versions if each.number == _number(number)]):
        raise RegistryError(Code.NO_VERSION, f"Version {number} not found.")
    try:
        reasons = await call.registrar(call.state, subject).check(_schema(call, subject), versions)
    except RegistryError as error:
        if error.code is not Code.INVALID_SCHEMA or not call.flag("verbose"):
            raise
        reasons = [str(error)]
    return {"is_compatible": not reasons, **({"messages": reasons} if call.flag("verbose") else {})}


def _deletion_states(call: Call) -> tuple[bool, ...]:
    """Return the values of ``is_deleted`` that the query parameters ``deleted`` and ``deletedOnly`` select.

    By default, a listing omits soft-deleted subjects and versions.
    """
    if call.flag("deletedOnly"):
        return (True,)
    return (False, True) if call.flag("deleted") else (False,)


def _version(call: Call, name: str, number: str, *, with_deleted: bool) -> Version:
    subject = call.state.in_any_context(call.subject(name, Operation.DESCRIBE))
    return call.state.version(subject, _number(number), with_deleted=with_deleted)


def _number(text: str) -> int:
    number = LATEST if text.strip().lower() == "latest" else integer(text)
    if not number or not LATEST <= number <= NUMBER_MAX:
        raise RegistryError(Code.INVALID_VERSION, f"'{text}' is not a version: use 1 to {NUMBER_MAX}, or 'latest'.")
    return number


def _schema(call: Call, subject: str) -> Schema:
    """Return the schema in the request's body. Raises RegistryError if the caller may not read a referenced subject."""
    schema = Schema.from_json(call.body)
    for reference in schema.references:
        call.caller.require(Operation.DESCRIBE, qualified(reference.subject, context_of(subject)))
    return schema


def _wanted(call: Call, field: str) -> int:
    """Return the ``id`` or ``version`` field of a registration request: 0 if it is absent, and LATEST if negative."""
    number = integer(str(call.body.get(field) or 0))
    if number is None:
        raise RegistryError(Code.BAD_REQUEST, f"{field} must be an integer.")
    return max(number, LATEST)
