"""Produce (key 0), versions 3-13: KIP-98 (idempotence), KIP-467 (record errors), KIP-516 (topic ids, v13)."""

from raylog.leader.context import LeaderContext
from raylog.leader.requests.call import Call
from raylog.leader.requests.registry import handles
from raylog.leader.write.kafka_produce import serve_request


@handles(0, 3, 13)
def produce(leader: LeaderContext, call: Call) -> None:
    serve_request(call, leader.write.produce.serve)
