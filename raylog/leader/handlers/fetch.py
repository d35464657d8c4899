"""Fetch (key 1), versions 4-18: KIP-74 (limits), KIP-98 (isolation), KIP-320 and KIP-595 (epochs), KIP-516 (topic ids,
v13).

Unlike a Kafka broker, the leader returns a read plan instead of records when the batches must come from the bucket.
Clients' fetch sessions end at the gateway. The polls of a gateway's feed are Fetch requests too.
"""

from raylog.leader.context import LeaderContext
from raylog.leader.requests.call import Call
from raylog.leader.requests.registry import handles
from raylog.protocol.internal.feed import Poll
from raylog.protocol.internal.reads import SlotRead


@handles(1, 4, 18)
def fetch(leader: LeaderContext, call: Call) -> None:
    if isinstance(call.request, Poll):
        leader.read.fetcher.feed.serve(call)
    elif isinstance(call.request, SlotRead):
        call.respond(leader.read.recent_slots.serve(call.request))
    else:
        leader.read.fetcher.serve(call)
