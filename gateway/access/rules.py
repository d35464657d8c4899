"""The types of authorization rule that most APIs share: one check for a whole request, or one for each item."""

from collections.abc import Awaitable, Callable, Iterable, Mapping
from dataclasses import dataclass, replace
from inspect import isawaitable
from typing import Any, Final, cast

from kio.schema.errors import ErrorCode
from kio.static.protocol import Payload

from raylog.gateway.context import RequestContext
from raylog.gateway.registry import Api, CloseConnection, EncodedResponse, Response
from raylog.model.acls import CLUSTER_NAME, Operation, Resource
from raylog.model.schemas_topic import SCHEMAS_PROTECTED
from raylog.protocol.kafka import response_class
from raylog.protocol.list_offsets_codec import OffsetQueries
from raylog.protocol.refusals import item_type, refusal, response_with
from raylog.protocol.topic_produce import TopicProduce
from raylog.protocol.transport.frame_memory import SIZE_BYTES
from raylog.protocol.wire import encode_request, read_request, read_response, request_head

HandlerResult = Response | Awaitable[Response]
Change = Callable[[RequestContext, Any], Payload]
NamedResource = tuple[Resource, str]
"""The resource that a client needs permission for: its type and its name."""

AUTHORIZATION_ERRORS: Final = {
    Resource.TOPIC: ErrorCode.topic_authorization_failed,
    Resource.GROUP: ErrorCode.group_authorization_failed,
    Resource.TRANSACTIONAL_ID: ErrorCode.transactional_id_authorization_failed,
    Resource.CLUSTER: ErrorCode.cluster_authorization_failed,
}
CLUSTER: Final = (Resource.CLUSTER, CLUSTER_NAME)
_PARTLY_DECODED: Final = (OffsetQueries, TopicProduce)
"""The requests of the specialised codecs. They list their ``topics``, but a refusal needs the general codec's form."""


Rule = Callable[[Api, RequestContext, Any], HandlerResult]
"""Enforces the permissions of one API. A rule returns the response of ``api.handler``, with authorization errors for
the resources that the client may not access."""


def topic_of(context: RequestContext, item: Any) -> NamedResource | None:
    """Return the ACL resource (type, name) of the topic that ``item`` refers to, or None for an unknown topic id.

    ``item`` is a topic name, or an entry of a request or response that has a topic's name or id.
    """
    if isinstance(item, str):
        return Resource.TOPIC, item
    # Try the topic id first, because a struct with an id may have an empty name.
    identifier = (
        getattr(item, "topic_id", None)
        or getattr(item, "topic", None)
        or getattr(item, "name", None)
        or getattr(item, "topic_name", None)
        or ""
    )
    if isinstance(identifier, str):
        return Resource.TOPIC, identifier
    topic = context.router.topic_by_id(identifier)
    return None if topic is None else (Resource.TOPIC, topic.name)


def identified_topic_of(context: RequestContext, item: Any) -> NamedResource | None:
    """Like ``topic_of``, for an API whose versions have either names or ids. The zero id is decoded as None, and is
    unknown like any other id without a topic."""
    return None if getattr(item, "name", "") is None and item.topic_id is None else topic_of(context, item)


def group_of(context: RequestContext, item: Any) -> NamedResource:
    """Return the ACL resource (type, name) of a group. ``item`` is the group id, or a protocol struct that has one."""
    return Resource.GROUP, item if isinstance(item, str) else str(item.group_id)


def transaction_of(context: RequestContext, item: Any) -> NamedResource:
    """Return the ACL resource (type, name) of a transactional id. ``item`` is the id, or a struct that has one."""
    return Resource.TRANSACTIONAL_ID, item if isinstance(item, str) else str(item.transactional_id)


def split(items: Iterable[Any], may: Callable[[Any], bool]) -> tuple[tuple[Any, ...], tuple[Any, ...]]:
    """Split the items into the authorized ones and the unauthorized ones."""
    checked = [(item, may(item)) for item in items]
    return tuple(item for item, is_allowed in checked if is_allowed), tuple(
        item for item, is_allowed in checked if not is_allowed
    )


@dataclass(frozen=True, slots=True, kw_only=True)
class WholeRequestRule:
    """An ACL check that allows or rejects a whole request, based on one resource such as its group or the cluster."""

    operation: Operation
    resource: Resource = Resource.CLUSTER
    field: str = ""
    """The field of the request that names the resource. Empty if the resource is the cluster."""
    items: Mapping[str, str] | None = None
    """Maps each list field of the request to the response field that carries an error for each of its items. The path
    "a.b" selects the items of list ``b`` in every element of list ``a``. None if the response has only a top-level
    error."""
    then: Rule | None = None
    """Another rule that must allow the request, too."""
    unnamed: Rule | None = None
    """The rule that applies instead if the request names no resource. Without one, the empty name is checked."""
    or_operation: Operation | None = None
    """An alternative operation. Permission for either operation allows the request."""

    def __call__(self, api: Api, context: RequestContext, request: Any) -> HandlerResult:
        name = getattr(request, self.field, None) if self.field else CLUSTER_NAME
        if name is None:
            if self.unnamed is not None:
                return self.unnamed(api, context, request)
            name = ""
        if context.may(self.operation, self.resource, name) or (
            self.or_operation is not None and context.may(self.or_operation, self.resource, name)
        ):
            return self.then(api, context, request) if self.then else api.handler(context, request)
        if getattr(request, "acks", None) == 0:
            context.services.audit.denied(context, self.resource, name)
            raise CloseConnection(
                "The client is not authorized for a request with acks=0, which has no response to carry the error."
            )
        code = AUTHORIZATION_ERRORS[self.resource]
        response_type = response_class(api.key)
        item_errors: dict[str, tuple[Any, ...]] = {}
        for here, there in (self.items or {}).items():
            refusals = tuple(refusal(item_type(response_type, there), item, code) for item in _listed(request, here))
            # An item that appears in two request lists gets only one error.
            item_errors[there] = (
                tuple(dict.fromkeys(item_errors[there] + refusals)) if there in item_errors else refusals
            )
        return response_with(response_type, code, **item_errors)  # type: ignore[no-any-return]


def _listed(request: Any, path: str) -> list[Any]:
    items = [request]
    for name in path.split("."):
        items = [part for item in items for part in getattr(item, name) or ()]
    return items


@dataclass(frozen=True, slots=True, kw_only=True)
class PerItemRule:
    """An ACL check that allows or rejects each item of a request separately, such as each topic or group.

    The handler receives only the authorized items, and the others get authorization errors in the response.

    ACLs name topics, so a topic id that is not in the routing table cannot be authorized, and gets UNKNOWN_TOPIC_ID. A
    handler could otherwise resolve the id through the controller or a later routing table.
    """

    operation: Operation
    request_field: str
    """The field of the request that lists the items. Empty if the request always asks for all items."""
    response_field: str
    """The field of the response that lists the items."""
    need: Callable[[RequestContext, Any], NamedResource | None]
    """Returns the resource of a request or response item, or None if the item has an unknown topic id."""
    or_cluster: bool = False
    """Whether permission for the same operation on the cluster also allows an item."""
    handler_rejects_unknown_ids: bool = False
    """Whether the handler gets unknown topic ids. That is safe only if it rejects them before it returns, while the
    routing table is still the same."""

    def __call__(self, api: Api, context: RequestContext, request: Any) -> HandlerResult:
        if not self.request_field:
            return transform_response(context, api.handler(context, request), self.filter_authorized)
        is_encoded = isinstance(request, _PARTLY_DECODED)
        for item in request.topics if is_encoded else getattr(request, self.request_field):
            if not self.may(context, item):
                return self._refuse(api, context, read_request(context.frame, context.head) if is_encoded else request)
        return api.handler(context, request)

    def _refuse(self, api: Api, context: RequestContext, request: Any) -> HandlerResult:
        """Respond to a request with at least one unauthorized item."""
        allowed, refused = split(getattr(request, self.request_field), lambda item: self.may(context, item))
        if getattr(request, "acks", None) == 0:
            for need in filter(None, (self.need(context, item) for item in refused)):
                context.services.audit.denied(context, *need)
            raise CloseConnection(
                "The client is not authorized to write to a topic, and acks=0 has no response to carry the error."
            )
        response_type = response_class(api.key)
        kind = item_type(response_type, self.response_field)
        refusals = tuple(self.refusal(context, kind, item) for item in refused)
        if not allowed:
            return response_with(response_type, ErrorCode.none, **{self.response_field: refusals})  # type: ignore[no-any-return]
        return with_refusals(
            api, context, replace(request, **{self.request_field: allowed}), self.response_field, refusals
        )

    def filter_authorized(self, context: RequestContext, response: Any) -> Any:
        authorized = tuple(item for item in getattr(response, self.response_field) if self.may(context, item))
        return replace(response, **{self.response_field: authorized})

    def may(self, context: RequestContext, item: Any) -> bool:
        need = self.need(context, item)
        if need is None:
            return self.handler_rejects_unknown_ids
        if context.may(self.operation, *need):
            return True
        is_enough = self.or_cluster and not context.is_reserved(self.operation, *need)
        return is_enough and context.may(self.operation, *CLUSTER)

    def refusal(self, context: RequestContext, kind: Any, item: Any) -> Any:
        """Build the response entry, of class ``kind``, for an item that is not authorized."""
        need = self.need(context, item)
        if need is None:
            return refusal(kind, item, ErrorCode.unknown_topic_id)
        message = SCHEMAS_PROTECTED if context.is_reserved(self.operation, *need) else None
        return refusal(kind, item, AUTHORIZATION_ERRORS[need[0]], message)


def with_refusals(
    api: Api, context: RequestContext, request: Payload, field: str, refusals: Iterable[object]
) -> HandlerResult:
    """Call the handler with ``request``, which has only the authorized items, and add errors for the other items.

    ``refusals`` are those error entries, and are appended to ``field`` of the response. The request is re-encoded,
    because a handler may forward the raw frame to a leader.
    """
    head = context.head
    buffers = encode_request(
        request, correlation_id=head.correlation_id, client_id=head.client_id, version=head.api_version
    )
    frame = b"".join(buffers)[SIZE_BYTES:]
    context = RequestContext(context.services, context.client, request_head(frame), frame, context.position)
    response = api.handler(context, request)
    return transform_response(
        context, response, lambda _, found: replace(found, **{field: (*getattr(found, field), *refusals)})
    )


def transform_response(context: RequestContext, response: HandlerResult, change: Change) -> HandlerResult:
    """Apply ``change`` to a handler's response once it is ready. A response of None is returned unchanged."""
    if isawaitable(response):
        return _transform_when_ready(context, response, change)
    if isinstance(response, EncodedResponse):
        response = response.frame
    if isinstance(response, bytes | bytearray | memoryview):
        response = read_response(context.head.api_key, context.head.api_version, response)
    return None if response is None else change(context, response)


async def _transform_when_ready(context: RequestContext, response: Awaitable[Response], change: Change) -> Response:
    return cast(Response, transform_response(context, await response, change))
