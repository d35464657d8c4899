"""Responses to clients that lack permission for all or part of a request, for every API and version.

Fetch checks its topics in its handler, so ``test_fetch_authorization`` tests it through a gateway.
"""

from dataclasses import replace
from types import SimpleNamespace

import pytest
from kio.schema.errors import ErrorCode

from raylog.gateway.access.authorization import _RULES, authorize
from raylog.gateway.context import RequestContext
from raylog.gateway.handlers import served_apis
from raylog.model.acls import Acl, Authorizer, Operation
from raylog.model.ids import TopicId
from raylog.model.routing import TopicRoute
from raylog.protocol.error_codes import error_codes
from raylog.protocol.messages import request_types, response_types
from raylog.protocol.values import NO_THROTTLE
from raylog.protocol.wire import (
    decode_response,
    encode_request,
    encode_response,
    read_request,
    request_head,
    request_schema,
    response_schema,
)
from tests.unit.gateway.samples import IDS, MINE, OTHERS, sample, versions

REFUSALS = {
    ErrorCode.topic_authorization_failed,
    ErrorCode.group_authorization_failed,
    ErrorCode.cluster_authorization_failed,
    ErrorCode.transactional_id_authorization_failed,
}
OPEN_TO_ALL = {17, 18, 36, 60, 71, 72}
WITHOUT_ERRORS = {(35, 1), (35, 2), (43, 0), (9, 1)}
"""Versions whose responses have no field for the error, and are empty instead."""


def context_of(request, *acls, creates=False):
    authorizer = Authorizer(acls)
    topics = {name: TopicRoute(topic_id=TopicId(id_), name=name, partitions=()) for name, id_ in list(IDS.items())[:2]}
    by_id = {topic.topic_id: topic for topic in topics.values()}
    index = SimpleNamespace(authorizer=authorizer, config=SimpleNamespace(auto_create_topics_enable=creates))
    routes = SimpleNamespace(index=index, table=SimpleNamespace(topics=topics))
    leaders = SimpleNamespace(routes=routes, router=SimpleNamespace(topic_by_id=by_id.get))
    services = SimpleNamespace(has_acls=True, has_registry=False, leaders=leaders)
    frame = b"".join(encode_request(request, correlation_id=7, client_id="c"))[4:]
    client = SimpleNamespace(user="alice", host="h", listener=SimpleNamespace(is_registry=False), router=leaders.router)
    return RequestContext(services, client, request_head(frame), frame)


def given(request):
    """Return the request as its handler receives it."""
    frame = b"".join(encode_request(request, correlation_id=7))[4:]
    return read_request(frame, request_head(frame))


def read(request, answer):
    """Return the response as the client receives it."""
    frame = b"".join(encode_response(7, answer, type(request).__version__))[4:]
    return decode_response(type(request).__api_key__, type(request).__version__, frame)[1]


def unused(context, request):
    raise AssertionError("the handler got what the client may not have")


def test_each_api_has_a_rule_or_is_open_to_all():
    assert _RULES.keys() | OPEN_TO_ALL == served_apis().keys()
    assert not _RULES.keys() & OPEN_TO_ALL


@pytest.mark.parametrize(("key", "version"), versions(sorted(_RULES.keys() - {1, 3, 16, 66})))
def test_a_client_without_permissions_gets_an_authorization_error(key, version):
    request = sample(request_schema(key, version))
    api = replace(served_apis()[key], handler=unused)
    answer = read(request, authorize(api, context_of(request), given(request)))
    codes = set(error_codes(answer))
    assert codes <= REFUSALS
    assert codes or (key, version) in WITHOUT_ERRORS


@pytest.mark.parametrize(
    ("key", "asked", "answered"), [(30, "creations", "results"), (31, "filters", "filter_results")]
)
def test_each_acl_in_a_denied_request_gets_its_own_error(key, asked, answered):
    """These results do not identify their ACL, so clients match them by position."""
    request = sample(request_schema(key, 3))
    (one,) = getattr(request, asked)
    request = replace(request, **{asked: (one, replace(one, operation=Operation.WRITE))})
    answer = authorize(replace(served_apis()[key], handler=unused), context_of(request), given(request))
    assert [each.error_code for each in getattr(answer, answered)] == [ErrorCode.cluster_authorization_failed] * 2


@pytest.mark.parametrize(("key", "version"), versions(sorted(_RULES)))
def test_a_fully_authorized_request_reaches_the_handler_unchanged(key, version):
    request = sample(request_schema(key, version))
    everything = [Acl(type_, "*", 3, "User:alice", "*", Operation.ALL, 3) for type_ in (2, 3, 4, 5)]
    seen = []
    api = replace(served_apis()[key], handler=lambda context, asked: seen.append(asked))
    authorize(api, context_of(request, *everything), given(request))
    assert seen == [given(request)]


SPLIT = {
    0: ("topic_data", "responses", 4),
    2: ("topics", "topics", 8),
    8: ("topics", "topics", 3),
    19: ("topics", "topics", 5),
    21: ("topics", "topics", 6),
    23: ("topics", "topics", 8),
    32: ("resources", "results", 10),
    37: ("topics", "results", 7),
    44: ("resources", "responses", 11),
}
"""The request's topics field, the response's topics field, and the operation."""


@pytest.mark.parametrize(("key", "version"), versions(SPLIT))
async def test_only_the_allowed_topics_of_a_request_reach_the_handler(key, version):
    asked, answered, operation = SPLIT[key]
    mine, others = (sample(request_schema(key, version), name) for name in (MINE, OTHERS))
    request = replace(mine, **{asked: (*getattr(others, asked), *getattr(mine, asked))})
    acls = [
        Acl(2, MINE, 3, "User:alice", "*", operation, 3),
        Acl(3, "*", 3, "User:*", "*", Operation.READ, 3),
        Acl(5, "*", 3, "User:*", "*", Operation.WRITE, 3),
    ]
    nobody = context_of(mine)
    api = served_apis()[key]

    async def handler(context, seen):
        assert seen == given(mine)
        assert context.frame == nobody.frame
        # Any response will do, and a denial has the right shape.
        refused = authorize(replace(api, handler=unused), nobody, given(mine))
        return replace(refused, **{answered: getattr(refused, answered)[:1]})

    answer = read(request, await authorize(replace(api, handler=handler), context_of(request, *acls), given(request)))
    first, second = getattr(answer, answered)
    assert OTHERS not in repr(first)
    assert OTHERS in repr(second) or str(IDS[OTHERS]) in repr(second)
    assert ErrorCode.topic_authorization_failed in error_codes(answer)


@pytest.mark.parametrize("creates", [False, True])
async def test_metadata_needs_describe_permission_and_auto_creation_needs_more(creates):
    request = sample(request_schema(3, 9), "new")
    request = replace(request, topics=(*request.topics, *sample(request_schema(3, 9), OTHERS).topics))
    acls = [Acl(2, "new", 3, "User:alice", "*", Operation.READ, 3)]
    seen = []

    def handler(context, asked):
        seen.extend(topic.name for topic in asked.topics)
        return response_schema(3, 9)(brokers=(), controller_id=1, topics=(), throttle_time=NO_THROTTLE, cluster_id="c")

    request = replace(request, allow_auto_topic_creation=True)
    context = context_of(request, *acls, creates=creates)
    answer = read(request, authorize(replace(served_apis()[3], handler=handler), context, given(request)))
    assert answer.cluster_id == "c"
    assert seen == ([] if creates else ["new"])
    assert [topic.name for topic in answer.topics] == (["new", OTHERS] if creates else [OTHERS])
    assert {topic.error_code for topic in answer.topics} == {ErrorCode.topic_authorization_failed}


@pytest.mark.parametrize(("key", "version"), [(2, 1), (0, 3), (1, 4), (19, 2), (20, 1), (3, 1)])
def test_a_topic_without_a_name_is_refused_or_left_to_the_handler(key, version):
    request = sample(request_schema(key, version), "")
    answer = authorize(replace(served_apis()[key], handler=lambda *_: None), context_of(request), given(request))
    assert answer is None or error_codes(read(request, answer)) <= REFUSALS
    everything = [Acl(type_, "*", 3, "User:alice", "*", Operation.ALL, 3) for type_ in (2, 5)]
    seen = []
    api = replace(served_apis()[key], handler=lambda _, asked: seen.append(asked))
    authorize(api, context_of(request, *everything), given(request))
    assert seen == [given(request)]


@pytest.mark.parametrize(("key", "version"), versions([68]))
def test_a_member_subscribes_only_to_topics_that_it_may_describe(key, version):
    asked = {"group_id": "g", "member_id": "m", "member_epoch": 0, "topic_partitions": ()}
    request = request_schema(key, version)(**asked, subscribed_topic_names=(MINE, OTHERS))
    acls = [Acl(3, "g", 3, "User:alice", "*", Operation.READ, 3), Acl(2, MINE, 3, "User:alice", "*", Operation.READ, 3)]
    answer = authorize(replace(served_apis()[key], handler=unused), context_of(request, *acls), given(request))
    assert read(request, answer).error_code is ErrorCode.topic_authorization_failed
    request = replace(request, subscribed_topic_names=(MINE,))
    seen = []
    api = replace(served_apis()[key], handler=lambda _, asked: seen.append(asked))
    authorize(api, context_of(request, *acls), given(request))
    assert seen == [given(request)]


def test_a_group_is_described_only_with_topics_that_the_client_may_describe():
    request = request_schema(69, 1)(group_ids=("g", "h"), include_authorized_operations=False)
    types = response_types(69, 1)

    def group(name, topic):
        parts = types.TopicPartitions(topic_id=IDS[MINE], topic_name=topic, partitions=(0,))
        assignment = types.Assignment(topic_partitions=(parts,))
        member = types.Member(
            member_id="m",
            member_epoch=1,
            client_id="c",
            client_host="h",
            assignment=assignment,
            target_assignment=assignment,
        )
        values = {"group_state": "Stable", "group_epoch": 1, "assignment_epoch": 1, "assignor_name": "range"}
        return types.DescribedGroup(error_code=ErrorCode.none, group_id=name, members=(member,), **values)

    def handler(context, asked):
        groups = (group("g", MINE), group("h", OTHERS))
        return types.ConsumerGroupDescribeResponse(throttle_time=NO_THROTTLE, groups=groups)

    acls = [Acl(3, "*", 3, "User:alice", "*", Operation.READ, 3), Acl(2, MINE, 3, "User:alice", "*", Operation.READ, 3)]
    answer = authorize(replace(served_apis()[69], handler=handler), context_of(request, *acls), given(request))
    shown, hidden = read(request, answer).groups
    assert (shown.error_code, len(shown.members)) == (ErrorCode.none, 1)
    assert (hidden.group_id, hidden.error_code, hidden.members) == ("h", ErrorCode.topic_authorization_failed, ())


def _topology(module, topic):
    """Return the topology of an application that reads one topic and has a changelog."""
    log = module.TopicInfo(name=f"{MINE}-log", partitions=0, replication_factor=0, topic_configs=())
    parts = {"source_topics": (topic,), "repartition_source_topics": (), "state_changelog_topics": (log,)}
    known = {"copartition_groups": ()} if hasattr(module, "CopartitionGroup") else {}
    part = module.Subtopology(subtopology_id="0", repartition_sink_topics=(), **parts, **known)
    return module.Topology(epoch=0, subtopologies=(part,))


def test_a_kafka_streams_application_needs_access_to_all_its_topics() -> None:
    acls = [Acl(3, "*", 3, "User:alice", "*", Operation.READ, 3), Acl(2, MINE, 4, "User:alice", "*", Operation.READ, 3)]
    seen = []

    def beat(topic):
        names = ("active_tasks", "standby_tasks", "warmup_tasks", "user_endpoint", "client_tags")
        nothing = dict.fromkeys((*names, "task_offsets", "task_end_offsets"))
        request = request_schema(88, 0)(
            group_id="g",
            member_id="m",
            member_epoch=0,
            endpoint_information_epoch=0,
            topology=_topology(request_types(88, 0), topic),
            **nothing,
        )
        api = replace(served_apis()[88], handler=lambda _, asked: seen.append(asked))
        return request, authorize(api, context_of(request, *acls), given(request))

    assert read(*beat(OTHERS)).error_code is ErrorCode.topic_authorization_failed
    assert seen == []
    assert beat(MINE)[1] is None
    assert len(seen) == 1

    types = response_types(89, 0)

    def describe(_, asked):
        values = {"group_state": "Stable", "group_epoch": 1, "assignment_epoch": 1, "members": ()}
        groups = [
            types.DescribedGroup(error_code=ErrorCode.none, group_id=name, topology=_topology(types, topic), **values)
            for name, topic in (("g", MINE), ("h", OTHERS))
        ]
        return types.StreamsGroupDescribeResponse(throttle_time=NO_THROTTLE, groups=tuple(groups))

    request = request_schema(89, 0)(group_ids=("g", "h"), include_authorized_operations=False)
    answer = authorize(replace(served_apis()[89], handler=describe), context_of(request, *acls), given(request))
    shown, hidden = read(request, answer).groups
    assert (shown.error_code, shown.topology.epoch) == (ErrorCode.none, 0)
    assert (hidden.error_code, hidden.topology) == (ErrorCode.topic_authorization_failed, None)


def allowing(*operations):
    return [Acl(2, "*", 3, "User:alice", "*", operation, 3) for operation in operations]


@pytest.mark.parametrize(
    ("operations", "name", "code"),
    [
        ((), MINE, ErrorCode.topic_authorization_failed),
        ((), "new", ErrorCode.topic_authorization_failed),
        ((Operation.DESCRIBE,), MINE, ErrorCode.topic_authorization_failed),
        ((Operation.DESCRIBE,), "new", ErrorCode.unknown_topic_or_partition),
    ],
)
def test_a_denied_deletion_reveals_a_missing_topic_only_with_describe_permission(operations, name, code):
    request = sample(request_schema(20, 5), name)
    api, context = replace(served_apis()[20], handler=unused), context_of(request, *allowing(*operations))
    assert error_codes(read(request, authorize(api, context, given(request)))) == {code}


@pytest.mark.parametrize(("operations", "name"), [((), None), ((Operation.DESCRIBE,), MINE)])
def test_a_denied_deletion_by_id_names_the_topic_only_with_describe_permission(operations, name):
    request = sample(request_schema(20, 6))
    request = replace(request, topics=(replace(request.topics[0], name=None),))
    api, context = replace(served_apis()[20], handler=unused), context_of(request, *allowing(*operations))
    (result,) = read(request, authorize(api, context, given(request))).responses
    assert (result.name, result.error_code) == (name, ErrorCode.topic_authorization_failed)


@pytest.mark.parametrize("may_describe", [False, True])
def test_a_new_topics_settings_are_returned_only_with_permission_to_describe_them(may_describe):
    request = sample(request_schema(19, 7))
    response = replace(sample(response_schema(19, 7)), throttle_time=NO_THROTTLE)
    response = replace(response, topics=(replace(response.topics[0], topic_config_error_code=0),))
    acls = allowing(Operation.CREATE, *[Operation.DESCRIBE_CONFIGS] * may_describe)
    api = replace(served_apis()[19], handler=lambda *_: response)
    (topic,) = read(request, authorize(api, context_of(request, *acls), given(request))).topics
    assert (topic.error_code, topic.topic_id) == (ErrorCode.none, IDS[MINE])
    found = topic.topic_config_error_code, topic.num_partitions, len(topic.configs)
    assert found == ((0, 1, 1) if may_describe else (ErrorCode.topic_authorization_failed, -1, 0))


def test_the_zero_topic_id_is_unknown_and_not_the_empty_name():
    produce, commit = sample(request_schema(0, 13), "without an id"), sample(request_schema(8, 10), "without an id")
    others = [Acl(type_, "*", 3, "User:alice", "*", Operation.ALL, 3) for type_ in (3, 5)]
    seen = []
    api = replace(served_apis()[0], handler=lambda _, asked: seen.append(asked))
    authorize(api, context_of(produce, *others), given(produce))
    assert seen == [given(produce)]  # the handler rejects unknown ids
    response = authorize(replace(served_apis()[8], handler=unused), context_of(commit, *others), given(commit))
    assert error_codes(response) == {ErrorCode.unknown_topic_id}
