"""Keeps handlers from acting on late requests (``gateway.presence``), so that they need no checks of their own.

A late request gets no response. Its connection is still read to the end, because requests with acks=0 may follow.
"""

from types import CoroutineType
from typing import Any, Final

from raylog.gateway.access.authorization import authorize
from raylog.gateway.access.rules import HandlerResult
from raylog.gateway.clients.until_late import UntilLate
from raylog.gateway.context import RequestContext
from raylog.gateway.presence import NEVER_LATE
from raylog.gateway.registry import Api
from raylog.protocol.topic_produce import PRODUCE, TopicProduce

_METADATA: Final = 3


def serve_unless_late(api: Api, context: RequestContext, request: Any) -> HandlerResult:
    """Authorize and handle a request, and stop its handler if the request becomes late."""
    key = api.key
    if key in NEVER_LATE or _undoes_nothing(key, request):
        return authorize(api, context, request)
    presence = context.client.presence
    if presence.is_late(key):
        return None
    response = authorize(api, context, request)
    return UntilLate(response, presence, key) if isinstance(response, CoroutineType) else response


def _undoes_nothing(key: int, request: Any) -> bool:
    """Return whether a request is harmless at any time, although others of its API are not."""
    if key == PRODUCE:  # a producer with acks=0 never repeats a request that it has sent
        return type(request) is not TopicProduce and request.acks == 0
    return key == _METADATA and not (request.topics and request.allow_auto_topic_creation)
