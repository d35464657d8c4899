"""Kafka's recorded responses, and the situations that produce them."""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final
from uuid import UUID

from confluent_kafka import Consumer, Producer, TopicCollection, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

from raylog.gateway.handlers import served_apis
from tests.unit.gateway.samples import IDS, MINE, versions

ANSWERS: Final = Path(__file__).parent / "answers.json"
SITUATIONS: Final = {"refused": ("nobody", MINE), "gone": ("root", "gone"), "wrong": ("root", MINE)}
"""The user and the resource name in each situation's requests. Topic ``mine`` has only partition 0, and the requests
name partition 1."""
BROKER_SETTINGS: Final = {
    "auto.create.topics.enable": "false",
    "offsets.topic.num.partitions": "1",
    "transaction.state.log.num.partitions": "1",
}
_CREATE_TOPICS, _DELETE_TOPICS = 19, 20
_WITHOUT_ERROR: Final = {("gone", _CREATE_TOPICS), ("wrong", _DELETE_TOPICS)}


def asked(situation: str) -> Iterator[tuple[int, int]]:
    """Yield the API keys and versions that are requested in a situation."""
    for key, version in versions(sorted(served_apis())):
        if (situation, key) not in _WITHOUT_ERROR:
            yield key, version


def prepare(connection: dict[str, Any]) -> dict[UUID, UUID]:
    """Create the topic and start the coordinators. Return a map from the topic's placeholder id to its real id."""
    admin = AdminClient(connection)
    admin.create_topics([NewTopic(MINE, 1)])[MINE].result()
    consumer = Consumer({**connection, "group.id": "first"})
    producer = Producer({**connection, "transactional.id": "first"})
    producer.init_transactions()
    producer.begin_transaction()
    producer.produce(MINE, b"")
    producer.send_offsets_to_transaction([TopicPartition(MINE, 0, 0)], consumer.consumer_group_metadata())
    producer.commit_transaction()
    consumer.close()
    found = admin.describe_topics(TopicCollection([MINE]))[MINE].result().topic_id
    high, low = (
        half & (1 << 64) - 1 for half in (found.get_most_significant_bits(), found.get_least_significant_bits())
    )
    return {IDS[MINE]: UUID(int=high << 64 | low)}


def kept() -> dict[tuple[str, int, int], Any]:
    """Return the recorded responses by situation, API and version. Responses without an error are not recorded."""
    return {(situation, key, version): answer for situation, key, version, answer in json.loads(ANSWERS.read_text())}


def has_error(answer: Any) -> bool:
    if isinstance(answer, dict):
        return any(("error_code" in name and code != "NONE") or has_error(code) for name, code in answer.items())
    return isinstance(answer, list) and any(map(has_error, answer))


def differences(kafkas: Any, ours: Any, place: str = "") -> dict[str, tuple[Any, Any]]:
    """Return the response fields that differ from Kafka's, with both values. A non-empty error message of ours never
    counts as a difference."""
    if isinstance(kafkas, dict) and isinstance(ours, dict) and kafkas.keys() == ours.keys():
        parts = [differences(kafkas[name], ours[name], f"{place}.{name}".lstrip(".")) for name in kafkas]
    elif isinstance(kafkas, list) and isinstance(ours, list) and len(kafkas) == len(ours):
        parts = [differences(*pair, place) for pair in zip(kafkas, ours, strict=True)]
    elif kafkas == ours or (place.endswith("error_message") and ours):
        return {}
    else:
        return {place: (kafkas, ours)}
    return {name: values for part in parts for name, values in part.items()}
