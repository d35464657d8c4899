"""The API of the quotas page."""

from typing import Any, Final

from raylog.client.access import NO_LIMIT, alter_quotas, known_quotas, limit_of
from raylog.console.registry import ApiRequest, Page, handles
from raylog.model.client_quotas import CONNECTIONS, FETCHED_BYTES, MUTATIONS, PRODUCED_BYTES, REQUEST_TIME
from raylog.model.errors import InvalidError
from raylog.model.text.quantities import require_rate_unit

PAGE = Page(name="quotas", title="Quotas", order=60)

_KEYS: Final = {"produce": PRODUCED_BYTES, "consume": FETCHED_BYTES}
_OPTIONAL_KEYS: Final = {"cpu": REQUEST_TIME, "mutations": MUTATIONS, "connections": CONNECTIONS}
"""These quotas appear in a response only if they are set."""
_ALL_KEYS: Final = _KEYS | _OPTIONAL_KEYS


@handles("GET", "/quotas")
def quotas(request: ApiRequest) -> Any:
    return [
        {"entity": entity, **{name: values.get(key) for name, key in _KEYS.items()}}
        | {name: values[key] for name, key in _OPTIONAL_KEYS.items() if key in values}
        for entity, values in known_quotas(request.cluster)
    ]


@handles("POST", "/quotas")
def change(request: ApiRequest) -> Any:
    """Set an entity's quotas. An empty quota is removed, and an omitted one stays unchanged.

    With ``is_new``, the request is refused if it would replace or remove a quota.
    """
    entity = request.body.get("entity")
    if not isinstance(entity, dict) or not all(isinstance(name, str | None) for name in entity.values()):
        raise InvalidError("Specify the quota's entity: a user, a client id, both, or an address.")
    texts = {name: request.body[name] for name in _ALL_KEYS if name in request.body}
    if not all(isinstance(text, str) for text in texts.values()):
        raise InvalidError("Rates must be strings, such as '10MiB'.")
    if not texts:
        raise InvalidError("Enter or change at least one limit.")
    for name in _KEYS:
        require_rate_unit(texts.get(name), f"The {name} limit", is_kafka_limit=True)
    changes = {_ALL_KEYS[name]: limit_of(_ALL_KEYS[name], text or NO_LIMIT) for name, text in texts.items()}
    if request.body.get("is_new"):
        present = {key for known, values in known_quotas(request.cluster) if known == entity for key in values}
        if taken := [name for name in texts if _ALL_KEYS[name] in present]:
            raise InvalidError(f"This {taken[0]} limit already exists: use Change in its row to replace it.")
    alter_quotas(request.cluster, entity, changes)
    return {}
