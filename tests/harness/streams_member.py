"""A streams group member that tests drive one heartbeat at a time."""

import uuid
from typing import Any

from kio.schema.errors import ErrorCode

from raylog.protocol.internal.versions import Api
from raylog.protocol.values import ms
from tests.harness.group_connection import ON_ITS_WAY, Connection
from tests.harness.load import until

_ROLES = ("active_tasks", "standby_tasks", "warmup_tasks")


class StreamsMember:
    """A thread of an application that counts what a topic has, in a store with a changelog."""

    def __init__(self, address: str, group: str, topic: str) -> None:
        self.connection = Connection(address)
        self.group, self.topic = group, topic
        self.member_id = str(uuid.uuid4())
        self.epoch = 0
        self.active: dict[str, tuple[int, ...]] = {}

    def part(self, kind: str, **values: Any) -> Any:
        return self.connection.part(Api.STREAMS_GROUP_HEARTBEAT, 0, kind, **values)

    def topology(self) -> Any:
        log = {"name": f"{self.topic}-log", "partitions": 0, "replication_factor": 0, "topic_configs": ()}
        sources = {"source_topics": (self.topic,), "source_topic_regex": (), "repartition_source_topics": ()}
        logs = {"state_changelog_topics": (self.part("TopicInfo", **log),), "repartition_sink_topics": ()}
        part = self.part("Subtopology", subtopology_id="0", copartition_groups=(), **sources, **logs)
        return self.part("Topology", epoch=0, subtopologies=(part,))

    def beat(self, epoch: int | None = None, version: int = 0) -> Any:
        """The answer to a heartbeat, once there is a coordinator."""
        owned = tuple(self.part("TaskIds", subtopology_id=name, partitions=own) for name, own in self.active.items())
        joining = {"rebalance_timeout": ms(20_000), "topology": self.topology(), "process_id": self.member_id}
        values = {
            "group_id": self.group,
            "member_id": self.member_id,
            "member_epoch": self.epoch if epoch is None else epoch,
            "endpoint_information_epoch": -1,
            "user_endpoint": None,
            "client_tags": (),
            "task_offsets": None,
            "task_end_offsets": None,
            "shutdown_application": False,
            **dict.fromkeys(_ROLES, ()),
            "active_tasks": owned,
            **({} if self.epoch else joining),
        }
        key = Api.STREAMS_GROUP_HEARTBEAT
        answer = until(
            lambda: (
                (got := self.connection.ask(key, version, "StreamsGroupHeartbeat", **values)).error_code
                not in ON_ITS_WAY
                and got
            ),
            "the coordinator answers",
        )
        if answer.error_code is ErrorCode.none:
            self.epoch = answer.member_epoch
            if answer.active_tasks is not None:
                self.active = {one.subtopology_id: one.partitions for one in answer.active_tasks}
        return answer

    def described(self) -> Any:
        asked = {"group_ids": (self.group,), "include_authorized_operations": False}
        return self.connection.ask(Api.STREAMS_GROUP_DESCRIBE, 0, "StreamsGroupDescribe", **asked).groups[0]
