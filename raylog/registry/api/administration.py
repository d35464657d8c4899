"""The endpoints for configuration, modes, contexts and the server's own description."""

from typing import Any

from raylog import __version__
from raylog.model.acls import Operation
from raylog.registry import deletion, records, settings
from raylog.registry.call import Call, handles
from raylog.registry.errors import Code, RegistryError
from raylog.registry.records import CONFIG, MODE, Pair
from raylog.registry.state import RegistryState
from raylog.registry.subjects import qualified, split


@handles("GET", "/", is_immutable=True)
async def root(_: Call) -> Any:
    return {}


@handles("GET", "/v1/metadata/id", is_immutable=True)
async def cluster_id(call: Call) -> Any:
    clusters = {"kafka-cluster": await call.log.cluster_id(), "schema-registry-cluster": "schema-registry"}
    return {"scope": {"path": [], "clusters": clusters}, "id": ""}


@handles("GET", "/v1/metadata/version", is_immutable=True)
async def server_version(_: Call) -> Any:
    return {"version": __version__, "commitId": "raylog"}


@handles(
    "GET", "/associations/resources/*/*", "/associations/resources/*", "/associations/subjects/*", is_immutable=True
)
async def list_associations(*_: object) -> Any:
    """Return an empty list, because this registry does not support associations between topics and subjects.

    Confluent's serialisers ask for them, and derive the subject from the topic's name if there are none.
    """
    return []


@handles("GET", "/contexts")
async def list_contexts(call: Call) -> Any:
    return call.page([each for each in call.state.contexts() if each.startswith(call.query.get("contextPrefix", ""))])


@handles("DELETE", "/contexts/*")
async def delete_context(call: Call, name: str) -> None:
    call.caller.require(Operation.ALTER_CONFIGS, "")
    await call.change(lambda state: (deletion.delete_context(state, f".{name.strip(':').lstrip('.')}"), None))


@handles("GET", "/config", "/config/*")
async def get_config(call: Call, name: str = "") -> Any:
    return settings.config_of(call.state, _scope_to_read(call, CONFIG, name, Code.NO_SUBJECT_CONFIG))


@handles("PUT", "/config", "/config/*")
async def set_config(call: Call, name: str = "") -> Any:
    scope = _scope_to_change(call, name)
    await call.change(lambda state: (settings.change_config(state, scope, call.body), None))
    return settings.as_stored(call.body)


@handles("DELETE", "/config", "/config/*")
async def delete_config(call: Call, name: str = "") -> Any:
    scope = _scope_to_change(call, name)

    def plan(state: RegistryState) -> tuple[list[Pair], Any]:
        settings.require_writable(state, scope)
        return _tombstones(state, CONFIG, scope), settings.config_of(state, scope)

    return await call.change(plan)


@handles("GET", "/mode", "/mode/*")
async def get_mode(call: Call, name: str = "") -> Any:
    scope = _scope_to_read(call, MODE, name, Code.NO_SUBJECT_MODE)
    return {"mode": settings.READONLY if await call.log.is_linked() else settings.mode_of(call.state, scope)}


@handles("PUT", "/mode", "/mode/*")
async def set_mode(call: Call, name: str = "") -> Any:
    scope, mode = _scope_to_change(call, name), settings.parse_mode(call.body.get("mode"))
    if mode == settings.IMPORT:  # an import chooses ids, which all subjects of the context share
        call.caller.require(Operation.ALTER_CONFIGS, "")
    await call.change(lambda state: (settings.change_mode(state, scope, mode, is_forced=call.flag("force")), None))
    return {"mode": mode}


@handles("DELETE", "/mode", "/mode/*")
async def delete_mode(call: Call, name: str = "") -> Any:
    scope = _scope_to_change(call, name)
    return await call.change(lambda state: (_tombstones(state, MODE, scope), {"mode": settings.mode_of(state, scope)}))


def _scope_to_read(call: Call, key_type: str, name: str, if_unset: Code) -> str:
    scope = qualified(name, call.context)
    if split(scope)[1]:
        call.caller.require(Operation.DESCRIBE, scope)
    if name and scope and not call.flag("defaultToGlobal") and not call.state.setting(key_type, scope).keys:
        raise RegistryError(if_unset, f"Subject '{scope}' has no {key_type.lower()} of its own.")
    return scope


def _scope_to_change(call: Call, name: str) -> str:
    scope = qualified(name, call.context)
    call.caller.require(Operation.ALTER_CONFIGS, scope)
    return scope


def _tombstones(state: RegistryState, key_type: str, scope: str) -> list[Pair]:
    keys = state.setting(key_type, scope).keys
    if scope and not keys:
        raise RegistryError(Code.NO_SUBJECT, f"Subject '{scope}' not found.")
    return records.tombstones(keys)
