"""Kafka's own Java clients and Kafka Streams, with their default settings; the scenarios are in ``java/``."""

import pytest


@pytest.mark.parametrize(
    "scenario",
    [
        "compressions",
        "recompressions",
        "positions",
        "fetch-sessions",
        "cleaned-logs",
        "cooperative-group",
        "static-member",
        "consumer-groups",
        "share-groups",
        "share-back-off",
        "admin-topics",
        "admin-groups",
        "quotas",
        "refusals",
        "transactions",
        "streams",
        "streams-exactly-once",
    ],
)
def test_round_trip(java_clients, scenario: str) -> None:
    java_clients(scenario)
