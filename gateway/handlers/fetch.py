"""Fetch (key 1), versions 4-18: KIP-74 (limits), KIP-98 (isolation levels), KIP-227 (sessions), KIP-516 (topic ids).

``raylog.gateway.fetch`` lists the steps of a fetch.
"""

from collections.abc import Awaitable

from raylog.gateway.context import RequestContext
from raylog.gateway.fetch.responses import FetchOutcome
from raylog.gateway.handlers.common.fetch_steps import serve_fetch
from raylog.gateway.registry import handles
from raylog.protocol.fetch_codec import RawFetch
from raylog.protocol.kafka.records import FetchRequest


@handles(FetchRequest, 4, 18, left_out="Fetches by follower replicas. A fetch session ends with its connection.")
def fetch(context: RequestContext, request: RawFetch) -> Awaitable[FetchOutcome]:
    return serve_fetch(context, request)
