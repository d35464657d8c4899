"""docs/compatibility.md says what is served, no more and no less."""

import pytest

from raylog.gateway.compatibility import DIFFERENT_FROM_KAFKA, DOCUMENT, document
from raylog.gateway.handlers import served_apis
from raylog.gateway.kafka_apis import KAFKA_APIS
from raylog.model.settings.broker_config import BROKER_CONFIGS
from raylog.model.settings.topic_config import TOPIC_CONFIGS
from raylog.protocol.wire import api_name, request_schema, response_schema

ADVERTISED = {
    0: (0, 13), 1: (4, 18), 2: (1, 11), 3: (0, 13), 8: (2, 10), 9: (1, 10), 10: (0, 6), 11: (0, 9), 12: (0, 4),
    13: (0, 5), 14: (0, 5), 15: (0, 6), 16: (0, 5), 17: (0, 1), 18: (0, 5), 19: (2, 7), 20: (1, 6), 21: (0, 2),
    22: (0, 5), 23: (2, 4), 24: (0, 5), 25: (0, 4), 26: (0, 5), 27: (1, 2), 28: (0, 6), 29: (1, 3), 30: (1, 3),
    31: (1, 3), 32: (1, 4), 33: (0, 2), 34: (1, 2), 35: (1, 5), 36: (0, 2), 37: (0, 3), 38: (1, 3), 39: (1, 2),
    40: (1, 2), 41: (1, 3), 42: (0, 3), 43: (0, 2), 44: (0, 1), 45: (0, 1), 46: (0, 0), 47: (0, 0), 48: (0, 1),
    49: (0, 1), 50: (0, 0), 51: (0, 0), 55: (0, 2), 57: (0, 2), 60: (0, 2), 61: (0, 0), 64: (0, 0), 65: (0, 0),
    66: (0, 2), 68: (0, 1), 69: (0, 1), 74: (0, 1), 75: (0, 0), 76: (1, 1), 77: (1, 1), 78: (1, 2), 79: (1, 2),
    80: (0, 1), 81: (0, 0), 83: (0, 0), 84: (0, 0), 85: (0, 1), 86: (0, 0), 87: (0, 1), 88: (0, 1), 89: (0, 1),
    90: (0, 1), 91: (0, 0), 92: (0, 0), 93: (0, 0), 94: (0, 0),
}  # fmt: skip
"""What a broker of Apache Kafka 4.4.0 answers to ApiVersions, as it is after its installation."""


def test_the_page_is_what_the_handlers_say() -> None:
    page = DOCUMENT.read_text(encoding="utf-8")
    assert page == document(served_apis(), page), "Run python -m gateway.compatibility."


def test_settings_that_are_explained_are_there() -> None:
    assert {*TOPIC_CONFIGS, *BROKER_CONFIGS} >= DIFFERENT_FROM_KAFKA


@pytest.mark.parametrize("api", KAFKA_APIS, ids=lambda api: api.name)
def test_each_api_of_kafka_is_served_or_has_a_reason(api) -> None:
    assert api_name(api.key) in (api.name, f"API {api.key}")  # kio does not know the newest
    assert (api.key in served_apis()) == (api.unserved == "")


@pytest.mark.parametrize(("key", "versions"), ADVERTISED.items())
def test_the_column_of_kafka_is_what_its_broker_says(key: int, versions: tuple[int, int]) -> None:
    (kafka,) = [each for each in KAFKA_APIS if each.key == key]
    # Produce is advertised from version 0 for librdkafka's sake, and served from 3 (KAFKA-18659).
    assert (kafka.versions if key else (0, kafka.versions[1])) == versions


@pytest.mark.parametrize("api", served_apis().values(), ids=lambda api: api.name)
def test_each_served_version_can_be_read_and_written_and_is_kafkas(api) -> None:
    (kafka,) = [each for each in KAFKA_APIS if each.key == api.key]
    assert kafka.versions[0] <= api.min_version <= api.max_version <= kafka.versions[1]
    assert api.left_out or kafka.versions == (api.min_version, api.max_version)
    for version in range(api.min_version, api.max_version + 1):
        assert request_schema(api.key, version)
        assert response_schema(api.key, version)
