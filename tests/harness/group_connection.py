"""Sends raw requests to group coordinators, so that tests control the API version and every field."""

import itertools
import socket
import ssl
import uuid
from typing import Any

from kio.schema.errors import ErrorCode

from raylog.protocol.internal.versions import Api
from raylog.protocol.messages import make, request_types
from raylog.protocol.values import ms
from raylog.protocol.wire import decode_response, encode_request

RANGE_METADATA = b"\x00\x01\x00\x00\x00\x01\x00\x06orders\xff\xff\xff\xff"
FIND_COORDINATOR = 10
ON_ITS_WAY = (
    ErrorCode.not_coordinator,
    ErrorCode.coordinator_not_available,
    ErrorCode.coordinator_load_in_progress,
)
"""The retriable errors that clients receive while a coordinator is starting or moving."""


class Connection:
    """A blocking Kafka connection. Each shorthand method has a default API version, which a test can override."""

    def __init__(self, address: str, client_id: str = "tester", tls: ssl.SSLContext | None = None) -> None:
        self._client_id = client_id
        host, port = address.rsplit(":", 1)
        self._socket = socket.create_connection((host, int(port)), 20)
        if tls is not None:
            self._socket = tls.wrap_socket(self._socket, server_hostname=host)
        self._file = self._socket.makefile("rb")
        self._ids = itertools.count(1)

    def close(self) -> None:
        self._file.close()
        self._socket.close()

    def send(self, api_key: int, version: int, name: str, /, **values: Any) -> None:
        self.send_request(make(getattr(request_types(api_key, version), f"{name}Request"), values))

    def send_request(self, request: Any) -> None:
        for buffer in encode_request(request, correlation_id=next(self._ids), client_id=self._client_id):
            self._socket.sendall(buffer)

    def receive(self, api_key: int, version: int) -> Any:
        size = int.from_bytes(self._file.read(4), "big")
        return decode_response(api_key, version, self._file.read(size))[1]

    def ask(self, api_key: int, version: int, name: str, /, **values: Any) -> Any:
        self.send(api_key, version, name, **values)
        return self.receive(api_key, version)

    def part(self, api_key: int, version: int, kind: str, /, **values: Any) -> Any:
        return make(getattr(request_types(api_key, version), kind), values)

    # Shorthands

    def join(self, group: str, member: str = "", version: int = 9, **values: Any) -> Any:
        protocol = self.part(Api.JOIN_GROUP, version, "JoinGroupRequestProtocol", name="range", metadata=RANGE_METADATA)
        return self.ask(
            Api.JOIN_GROUP,
            version,
            "JoinGroup",
            **{
                "group_id": group,
                "session_timeout": ms(20_000),
                "rebalance_timeout": ms(20_000),
                "member_id": member,
                "protocol_type": "consumer",
                "protocols": (protocol,),
                **values,
            },
        )

    def sync(self, group: str, member: str, generation: int, assignment: bytes, version: int = 5) -> Any:
        part = self.part(Api.SYNC_GROUP, version, "SyncGroupRequestAssignment", member_id=member, assignment=assignment)
        return self.ask(
            Api.SYNC_GROUP,
            version,
            "SyncGroup",
            group_id=group,
            generation_id=generation,
            member_id=member,
            protocol_type="consumer",
            protocol_name="range",
            assignments=(part,),
        )

    def enter(self, group: str) -> tuple[str, int]:
        """Join and sync as the group's only member. Return the member id and the generation."""
        member = self.join(group).member_id
        generation = self.join(group, member).generation_id
        assert self.sync(group, member, generation, b"all").assignment == b"all"
        return member, generation

    def leave(self, group: str, member: str, version: int = 5) -> Any:
        if version < 3:
            return self.ask(Api.LEAVE_GROUP, version, "LeaveGroup", group_id=group, member_id=member)
        leaving = self.part(Api.LEAVE_GROUP, version, "MemberIdentity", member_id=member)
        return self.ask(Api.LEAVE_GROUP, version, "LeaveGroup", group_id=group, members=(leaving,))

    def commit(self, group: str, topic: Topic, offset: int, version: int = 9, **values: Any) -> ErrorCode:
        key = Api.OFFSET_COMMIT
        part = self.part(
            key,
            version,
            "OffsetCommitRequestPartition",
            partition_index=values.pop("partition", 0),
            committed_offset=offset,
            committed_leader_epoch=0,
            committed_metadata="note",
        )
        asked = self.part(
            key, version, "OffsetCommitRequestTopic", name=topic.name, topic_id=topic.id, partitions=(part,)
        )
        defaults = {"group_id": group, "generation_id_or_member_epoch": -1, "member_id": "", "topics": (asked,)}
        response = self.ask(key, version, "OffsetCommit", **{**defaults, **values})
        (answered,) = response.topics
        assert (answered.topic_id if version >= 10 else answered.name) == (topic.id if version >= 10 else topic.name)
        return answered.partitions[0].error_code

    def fetch(self, group: str, topics: list[Topic] | None, version: int = 9) -> tuple[ErrorCode, list[Any]]:
        key = Api.OFFSET_FETCH
        plural = "s" if version >= 8 else ""
        asked = topics and tuple(
            self.part(
                key,
                version,
                f"OffsetFetchRequestTopic{plural}",
                name=topic.name,
                topic_id=topic.id,
                partition_indexes=(0,),
            )
            for topic in topics
        )
        if version < 8:
            response = self.ask(key, version, "OffsetFetch", group_id=group, topics=asked)
            return getattr(response, "error_code", ErrorCode.none), list(response.topics)
        wanted = self.part(key, version, "OffsetFetchRequestGroup", group_id=group, topics=asked)
        (answered,) = self.ask(key, version, "OffsetFetch", groups=(wanted,), require_stable=True).groups
        assert answered.group_id == group
        return answered.error_code, list(answered.topics)


class Topic:
    def __init__(self, name: str, topic_id: uuid.UUID) -> None:
        self.name = name
        self.id = topic_id


def await_coordinators(connection: Connection) -> None:
    """Wait until every partition of ``__consumer_offsets`` has a leader."""
    keys = tuple(f"some-{number}" for number in range(50))
    while True:
        found = connection.ask(FIND_COORDINATOR, 4, "FindCoordinator", key_type=0, coordinator_keys=keys).coordinators
        errors = {coordinator.error_code for coordinator in found}
        if errors == {ErrorCode.none}:
            return
        assert errors <= {ErrorCode.none, ErrorCode.coordinator_not_available}
