"""A client without permissions gets the same responses as from Apache Kafka, field by field. Clients treat other values
as a malformed response, or wait for ever for an entry that the response omits."""

from dataclasses import replace

import pytest

from raylog.gateway.access.authorization import _RULES, authorize
from raylog.gateway.handlers import served_apis
from raylog.protocol.wire import response_schema
from tests.kafka_answers.asking import plain, request_for
from tests.kafka_answers.recorded import differences, kept
from tests.unit.gateway.access.test_authorization import context_of, given, read, unused
from tests.unit.gateway.samples import MINE, sample, versions

ON_PURPOSE = {
    (9, "topics"): "Clients of version 1 know no other place for the error.",
    (50, "results"): "Kafka names no user there.",
    (65, "transaction_states.producer_epoch"): "Kafka has 0 there, which is a producer's epoch.",
}
FETCH, METADATA = 1, 3
ANSWERED = {(key, version): answer for (situation, key, version), answer in kept().items() if situation == "refused"}
REFUSALS = {
    (key, version): answer
    for (key, version), answer in ANSWERED.items()
    if key in _RULES and key not in (FETCH, METADATA)
}


@pytest.mark.long
@pytest.mark.parametrize(("key", "version"), REFUSALS)
def test_a_refusal_has_kafkas_values(key, version):
    request = request_for(key, version, MINE)
    answer = plain(
        read(request, authorize(replace(served_apis()[key], handler=unused), context_of(request), given(request)))
    )
    found = differences(REFUSALS[key, version], answer)
    assert {place: values for place, values in found.items() if (key, place) not in ON_PURPOSE} == {}


@pytest.mark.parametrize(("key", "version"), versions([METADATA]))
def test_a_denied_topic_in_a_metadata_response_has_kafkas_values(key, version):
    request = request_for(key, version, MINE)
    nothing = replace(sample(response_schema(key, version)), topics=())
    api = replace(served_apis()[key], handler=lambda context, asked: nothing)
    answer = plain(read(request, authorize(api, context_of(request), given(request))))
    assert differences(ANSWERED[key, version]["topics"], answer["topics"]) == {}
