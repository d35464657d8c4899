"""Replicas of a deployment share a topic's records, however few partitions it has. Ray Serve itself does not run
here."""

import asyncio
import threading
from collections import Counter
from collections.abc import Callable
from types import SimpleNamespace

import pytest
from confluent_kafka import Message, Producer

from raylog.data.serve import LagPolicy, ReplicaConsumer, replica_class, topic_deployment
from tests.harness.cluster import InProcessCluster
from tests.harness.load import assert_eventually, start_at_earliest, until

pytestmark = pytest.mark.long

GROUP = "scorers"


def test_replicas_share_a_partition_and_grow_with_the_lag(
    shared_cluster: InProcessCluster, new_topic: Callable[..., str]
) -> None:
    login = {"bootstrap_servers": shared_cluster.bootstrap, "client_config": {}}
    topic = new_topic(1)
    start_at_earliest(shared_cluster.bootstrap, GROUP)
    # A member takes whole batches.
    producer = Producer({"bootstrap.servers": shared_cluster.bootstrap, "batch.num.messages": 10, "log_level": 0})
    values = [b"%d" % number for number in range(300)]
    for value in values:
        producer.produce(topic, value)
    assert producer.flush(30) == 0

    policy = LagPolicy(topic, GROUP, 100, **login)
    finished: Counter[bytes] = Counter()
    workers: set[int] = set()
    both_work = threading.Event()

    def handle(message: Message) -> None:
        workers.add(threading.get_ident())
        if len(workers) == 2:
            both_work.set()
        assert both_work.wait(30)
        if message.value() == b"7" and not finished[b"failed"]:
            finished[b"failed"] += 1
            raise ValueError("not now")
        finished[message.value()] += 1

    takers = [ReplicaConsumer(topic, GROUP, handle, **login) for _ in range(2)]
    for taker in takers:
        taker.start()
    assert_eventually(lambda: len(finished) == len(values) + 1, "all records are finished")
    context = SimpleNamespace(target_num_replicas=-1)
    until(lambda: policy(context) == (0, {}), "nothing is left to do")
    for taker in takers:
        taker.check()
        taker.stop()
    assert set(finished.values()) == {1}
    for value in values[:250]:
        producer.produce(topic, value)
    assert producer.flush(30) == 0
    until(lambda: policy(context) == (3, {}), "three replicas for 250 records")


@pytest.mark.filterwarnings("ignore::DeprecationWarning")  # of Ray, about its own settings
def test_the_policy_has_the_credentials_but_serve_does_not_show_them(shared_cluster: InProcessCluster) -> None:
    login = {"bootstrap_servers": shared_cluster.bootstrap, "client_config": {"sasl.password": "s3cret"}}
    config = topic_deployment("orders", group=GROUP, **login)(lambda record: None)._deployment_config
    config = type(config).from_proto_bytes(config.to_proto_bytes())  # as Serve's controller receives it
    assert "s3cret" not in f"{config!r} {config.autoscaling_config.model_dump()}"
    declared = config.autoscaling_config.policy
    policy = declared.get_policy()(**declared.policy_kwargs)
    policy._thread.shutdown()
    assert policy._cluster.properties == login["client_config"]


async def test_an_async_class_gets_each_record_between_its_own_lifecycle_methods(
    shared_cluster: InProcessCluster, new_topic: Callable[..., str]
) -> None:
    topic, events = new_topic(1), []
    last_is_in_flight, may_finish = asyncio.Event(), asyncio.Event()

    class Scorer:
        async def __init__(self, name: str) -> None:
            events.append(name)

        def check_health(self) -> None:
            events.append("healthy")

        async def __call__(self, record: Message) -> None:
            if "failed" not in events:
                events.append("failed")
                raise ValueError("not now")
            last_is_in_flight.set()
            await may_finish.wait()
            events.append(record.value())

        def __del__(self) -> None:
            events.append("closed")

    start_at_earliest(shared_cluster.bootstrap, topic)
    producer = Producer({"bootstrap.servers": shared_cluster.bootstrap})
    producer.produce(topic, b"record")
    assert producer.flush(30) == 0
    login = {"bootstrap_servers": shared_cluster.bootstrap, "client_config": {}}
    cls = replica_class(Scorer, topic, topic, login)
    replica = cls.__new__(cls)  # Serve calls these methods in this order
    await replica.__init__("created")
    await replica.check_health()
    await asyncio.wait_for(last_is_in_flight.wait(), 60)
    asyncio.get_running_loop().call_soon(may_finish.set)
    await replica.__del__()
    assert events == ["created", "healthy", "failed", b"record", "closed"]
    cls.__del__ = Scorer.__del__  # the garbage collector cannot await
