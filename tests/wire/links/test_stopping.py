"""A leader with links stops, whatever its requests to the source cluster are doing."""

import asyncio

import pytest

from raylog.model.errors import RetryError
from raylog.source.cluster import SourceCluster

pytestmark = pytest.mark.long

LIST_GROUPS = 16


def test_a_leader_stops_although_a_request_to_the_source_fails_meanwhile(target, new_source_topic, link, monkeypatch):
    """The request to one broker fails just as the leader's tasks are cancelled, while another request is in flight."""
    monkeypatch.setattr("raylog.model.runtime.tasks._CANCEL_AGAIN_S", 3600)  # the first cancellation must suffice
    topic = new_source_topic()
    name = link(topic)
    leader_id = target.leader_of(topic, 0)
    leader = target.leader(leader_id)

    responses, failed, end_tasks = asyncio.Queue(), asyncio.Event(), leader._tasks.end

    async def hold_requests():
        client = leader._parts.links.sources.cluster(name)

        async def ask(request, **options):
            if request.__api_key__ != LIST_GROUPS:
                return await SourceCluster.ask(client, request, **options)
            responses.put_nowait(response := asyncio.Future())
            try:
                return await response
            finally:
                failed.set()

        client.ask = ask
        return await responses.get(), await responses.get()

    first, second = target.run(hold_requests())

    async def end_tasks_as_a_request_fails():
        first.set_exception(RetryError("The source's broker has closed the connection."))
        await failed.wait()
        await end_tasks()

    leader._tasks.end = end_tasks_as_a_request_fails
    target.kill_leader(leader_id)
    assert second.cancelled()
