"""The API of the quotas page."""

from typing import Any, Final

from raylog.client.access import alter_quotas, known_quotas, limit_of
from raylog.console.registry import ApiRequest, Page, handles
from raylog.model.client_quotas import CONNECTIONS, FETCHED_BYTES, MUTATIONS, PRODUCED_BYTES, REQUEST_TIME
from raylog.model.errors import InvalidError

PAGE = Page(name="quotas", title="Quotas", order=60)

_KEYS: Final = {"produce": PRODUCED_BYTES, "consume": FETCHED_BYTES}
_OPTIONAL_KEYS: Final = {"cpu": REQUEST_TIME, "mutations": MUTATIONS, "connections": CONNECTIONS}
"""These quotas appear in a response only if they are set, and stay unchanged if a request omits them."""


@handles("GET", "/quotas")
def quotas(request: ApiRequest) -> Any:
    return [
        {"entity": entity, **{name: values.get(key) for name, key in _KEYS.items()}}
        | {name: values[key] for name, key in _OPTIONAL_KEYS.items() if key in values}
        for entity, values in known_quotas(request.cluster)
    ]


@handles("POST", "/quotas")
def change(request: ApiRequest) -> Any:
    """Set an entity's quotas. An empty quota is removed, and so is an omitted produce or consume quota."""
    entity = request.body.get("entity")
    if not isinstance(entity, dict) or not all(isinstance(name, str | None) for name in entity.values()):
        raise InvalidError("Specify the quota's entity: a user, a client id, both, or an address.")
    keys = _KEYS | {name: key for name, key in _OPTIONAL_KEYS.items() if name in request.body}
    texts = {key: request.body.get(name) or "none" for name, key in keys.items()}
    if not all(isinstance(text, str) for text in texts.values()):
        raise InvalidError("Rates must be strings, such as '10MiB'.")
    alter_quotas(request.cluster, entity, {key: limit_of(key, text) for key, text in texts.items()})
    return {}
