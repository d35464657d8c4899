"""Reads what a cluster holds, as JSON values. Archives store these results, so a key must never change its meaning."""

import json

from confluent_kafka import Consumer, KafkaError, TopicPartition

from raylog.tables.catalog import open_catalog
from tests.frozen.client import BROKER, GROUP, TOPIC, Client
from tests.harness.built_in_registry import Api

NAMESPACE = "shop"
_DYNAMIC = {TOPIC: 1, BROKER: 3, GROUP: 8}
"""The source of the settings that a user has given to each type of resource."""
_EARLIEST, _LATEST = -2, -1
_DESCRIBE = {"consumer": "ConsumerGroupDescribe", "share": "ShareGroupDescribe", "streams": "StreamsGroupDescribe"}


def contents(client):
    """Return everything that a listener without authentication shows in every release."""
    metadata = _metadata(client)
    topics = [topic for topic in metadata["topics"] if not topic["is_internal"]]
    groups, transactions = [], []
    for broker in (Client(f"{each['host']}:{each['port']}") for each in metadata["brokers"]):
        groups += [group["group_id"] for group in broker.ask("ListGroups", states_filter=[])["groups"]]
        transactions += broker.ask("ListTransactions", state_filters=[], producer_id_filters=[])["transaction_states"]
    return {
        "cluster_id": metadata["cluster_id"],
        "topic_ids": {topic["name"]: topic["topic_id"] for topic in topics},
        "topic_settings": {topic["name"]: _settings(client, TOPIC, topic["name"]) for topic in topics},
        "broker_settings": _settings(client, BROKER, ""),
        "bounds": bounds(client),
        "records": records(client, "read_uncommitted"),
        "committed_records": records(client, "read_committed"),
        "producers": _producers(client),
        "transactions": {each["transactional_id"]: each for each in transactions},
        "groups": {group: _group(client, group) for group in groups},
        "offsets": {group: group_offsets(client, group) for group in groups if group != "share"},
    }


def access(client):
    """Return the users, ACLs and quotas."""
    anything = {"resource_name_filter": None, "principal_filter": None, "host_filter": None}
    acls = client.ask(
        "DescribeAcls", resource_type_filter=1, pattern_type_filter=1, operation=1, permission_type=1, **anything
    )
    users = client.ask("DescribeUserScramCredentials", users=None)["results"]
    quotas = client.ask("DescribeClientQuotas", components=[], strict=False)["entries"]
    return {
        "acls": sorted(acls["resources"], key=str),
        "users": {user["user"]: sorted(user["credential_infos"], key=str) for user in users},
        "quotas": sorted(quotas, key=str),
    }


def schemas(url):
    """Return the versions of each subject in a schema registry, including deleted ones, and its settings."""
    api = Api(url)
    subjects = {}
    for subject in api.get("/subjects"):
        path = f"/subjects/{subject}/versions"
        versions = [api.get(f"{path}/{number}?deleted=true") for number in api.get(f"{path}?deleted=true")]
        subjects[subject] = {
            "versions": [[each["version"], each["id"], each["schema"]] for each in versions],
            "live": api.get(path),
            "compatibility": api.get(f"/config/{subject}?defaultToGlobal=true")["compatibilityLevel"],
        }
    return subjects


def tables(bucket, topics):
    """Return the rows of each topic's table, without their null cells, and the offsets of its rejected records."""

    def rows(name):
        if not catalog.table_exists((NAMESPACE, name)):
            return []
        found = catalog.load_table((NAMESPACE, name)).scan().to_arrow().sort_by("offset").to_pylist()
        found = [{column: cell for column, cell in row.items() if cell is not None} for row in found]
        return json.loads(json.dumps(found, default=str))

    with open_catalog(str(bucket), {})[0] as catalog:
        return {
            topic: {"rows": rows(topic), "rejected": [row["offset"] for row in rows(f"{topic}_rejected")]}
            for topic in topics
        }


def records(client, isolation):
    """Return [offset, timestamp, key, value, headers] of each record that a consumer gets, by ``topic/partition``."""
    starts = {place: own[0] for place, own in bounds(client).items()}
    places = [
        TopicPartition(topic, int(number), starts[place]) for place in starts for topic, number in [place.split("/")]
    ]
    settings = {"group.id": "unused", "enable.auto.commit": False, "enable.partition.eof": True, "check.crcs": True}
    settings |= {"bootstrap.servers": client.address, "isolation.level": isolation, "fetch.wait.max.ms": 10}
    found, left = {place: [] for place in starts}, set(starts)
    with Consumer(settings) as consumer:
        consumer.assign(places)
        while left:
            message = consumer.poll(30)
            assert message is not None, f"no end of {left}"
            place = f"{message.topic()}/{message.partition()}"
            if message.error():
                assert message.error().code() == KafkaError._PARTITION_EOF, message.error()
                left.discard(place)
            else:
                headers = [[name, _text(value)] for name, value in message.headers() or ()]
                found[place].append(
                    [message.offset(), message.timestamp()[1], _text(message.key()), _text(message.value()), headers]
                )
    return found


def bounds(client):
    """Return each partition's log start offset, last stable offset and end offset."""
    found, partitions = {}, _partitions(client)
    for timestamp, isolation in (_EARLIEST, 0), (_LATEST, 1), (_LATEST, 0):
        topics = [
            {"name": name, "partitions": [{"partition_index": number, "timestamp": timestamp} for number in own]}
            for name, own in partitions.items()
        ]
        for place, part in _by_place(
            client.ask("ListOffsets", replica_id=-1, isolation_level=isolation, topics=topics)
        ):
            found.setdefault(place, []).append(part["offset"])
    return found


def group_offsets(client, group):
    response = client.ask("OffsetFetch", group_id=group, topics=None)
    return {place: [part["committed_offset"], part["metadata"]] for place, part in _by_place(response)}


def _group(client, group):
    """Describe a group whose name is that of its protocol, or a classic one."""
    api, field = (_DESCRIBE[group], "group_ids") if group in _DESCRIBE else ("DescribeGroups", "groups")
    (described,) = client.ask(api, include_authorized_operations=False, **{field: [group]})["groups"]
    # A share group stores no assignments.
    names = ("member_id",) if group == "share" else ("member_id", "member_epoch", "member_assignment", "assignment")
    found = {name: described.get(name) for name in ("group_state", "group_epoch")}
    found["members"] = [{name: member.get(name) for name in names} for member in described["members"]]
    if group == "streams":
        found["sources"] = [part["source_topics"] for part in described["topology"]["subtopologies"]]
    if group == "share":
        (state,) = client.ask("DescribeShareGroupOffsets", groups=[{"group_id": group, "topics": None}])["groups"]
        found["start_offsets"] = [part["start_offset"] for topic in state["topics"] for part in topic["partitions"]]
        found["settings"] = _settings(client, GROUP, group)
    return found


def _producers(client):
    topics = [{"name": name, "partition_indexes": own} for name, own in _partitions(client).items()]
    names = "producer_id", "producer_epoch", "last_sequence", "current_txn_start_offset"
    return {
        place: sorted([producer[name] for name in names] for producer in part["active_producers"])
        for place, part in _by_place(client.ask("DescribeProducers", topics=topics))
    }


def _settings(client, kind, name):
    resource = {"resource_type": kind, "resource_name": name, "configuration_keys": None}
    response = client.ask("DescribeConfigs", resources=[resource], include_synonyms=False, include_documentation=False)
    (result,) = response["results"]
    return {each["name"]: each["value"] for each in result["configs"] if each["config_source"] == _DYNAMIC[kind]}


def _metadata(client):
    return client.ask(
        "Metadata", topics=None, allow_auto_topic_creation=False, include_topic_authorized_operations=False
    )


def _partitions(client):
    topics = _metadata(client)["topics"]
    return {topic["name"]: list(range(len(topic["partitions"]))) for topic in topics if not topic["is_internal"]}


def _by_place(response):
    for topic in response["topics"]:
        for part in topic["partitions"]:
            yield f"{topic['name']}/{part['partition_index']}", part


def _text(data):
    return None if data is None else data.decode("latin-1")
