"""The Kafka clients of the test, which run in a pod. Usage: client.py COMMAND BOOTSTRAP [SETTING=VALUE...]

write  Write numbered records idempotently until the file `stop` exists, and save those that were acknowledged.
audit  Read the topic, and fail if it differs from the acknowledged records.
resume Read the topic's new records in a group, and fail unless the group has now read each offset exactly once.
check  Create a topic, which needs a controller, and write a record to each of its partitions.
load   Write a few MiB/s to another topic until the file `calm` exists.
"""

import json
import sys
import time
from collections import Counter
from pathlib import Path

from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

PARTITIONS = 6
LOAD_PARTITIONS = 12
"""Three for each leader. With six, two leaders would get a third of the load each, which nearly saturates them."""
ZONES = ("zone-a", "zone-b")
ACKNOWLEDGED, CONSUMED = Path("acknowledged.json"), Path("consumed.json")


def create_topic(settings, topic, partitions=PARTITIONS):
    admin = AdminClient(settings)
    admin.create_topics([NewTopic(topic, partitions)], request_timeout=120)[topic].result()


def write(settings):
    create_topic(settings, "audited")
    producer = Producer(settings | {"enable.idempotence": True, "message.timeout.ms": 900_000})
    acknowledged, errors, waits = [], Counter(), [0.0]

    def delivered(error, message):
        if error:
            errors[error.name()] += 1
        else:
            acknowledged.append((message.partition(), message.offset(), int(message.value())))
            waits.append(message.latency() or 0.0)
            Path("progress").touch()
            if waits[-1] > max(2.0, waits[-2]):
                print(time.strftime("%T"), f"a record waited {waits[-1]:.1f} s", flush=True)

    sent = 0
    while not Path("stop").exists():
        producer.produce("audited", str(sent), partition=sent % PARTITIONS, on_delivery=delivered)
        sent += 1
        producer.poll(0)
        time.sleep(0.1)
    producer.flush(180)
    ACKNOWLEDGED.write_text(json.dumps(acknowledged))
    print(f"{sent} sent, {len(acknowledged)} acknowledged, longest wait {max(waits):.1f} s, errors {dict(errors)}")
    return len(acknowledged) == sent


def consumer_in(group, settings):
    reading = {"enable.partition.eof": True, "enable.auto.commit": False, "auto.offset.reset": "earliest"}
    return Consumer(settings | reading | {"group.id": group})


def read_to_end(consumer):
    records, finished = [], set()
    while len(finished) < PARTITIONS:
        if (message := consumer.poll(1)) is None:
            continue
        if not message.error():
            records.append((message.partition(), message.offset(), int(message.value())))
        elif message.error().code() == KafkaError._PARTITION_EOF:
            finished.add(message.partition())
    return records


def resume(settings):
    consumer = consumer_in("resumed", settings)
    consumer.subscribe(["audited"])
    records = read_to_end(consumer)
    consumer.commit(asynchronous=False)
    consumer.close()
    consumed = (json.loads(CONSUMED.read_text()) if CONSUMED.exists() else []) + records
    CONSUMED.write_text(json.dumps(consumed))
    offsets = [[offset for at, offset, _ in consumed if at == partition] for partition in range(PARTITIONS)]
    print(f"{len(records)} new records, {len(consumed)} in all")
    return all(own and own == list(range(len(own))) for own in offsets)


def audit(settings):
    consumer = consumer_in("audit", settings)
    consumer.assign([TopicPartition("audited", partition, 0) for partition in range(PARTITIONS)])
    records = read_to_end(consumer)
    consumer.close()
    acknowledged = sorted(tuple(record) for record in json.loads(ACKNOWLEDGED.read_text()))
    is_in_order = all(value == offset * PARTITIONS + partition for partition, offset, value in records)
    print(f"{len(acknowledged)} acknowledged, {len(records)} read, in order: {is_in_order}")
    return bool(records) and sorted(records) == acknowledged and is_in_order


def check(settings):
    create_topic(settings, "checked")
    producer, errors = Producer(settings), []
    for partition in range(PARTITIONS):
        producer.produce("checked", b"", partition=partition, on_delivery=lambda error, _: errors.append(error))
    producer.flush()
    return not any(errors)


def load(settings):
    """Records from another zone go through the bucket, and are no load for a leader. With a producer in each zone, the
    leaders receive at least half of the 4.6 MiB/s, wherever the partitions are."""
    create_topic(settings, "load", LOAD_PARTITIONS)
    producers = [Producer(settings | {"linger.ms": 100, "client.id": f"load,zone={zone}"}) for zone in ZONES]
    due_s = time.monotonic()
    while not Path("calm").exists():
        for producer in producers:
            for partition in range(LOAD_PARTITIONS):
                producer.produce("load", bytes(50_000), partition=partition)
            producer.poll(0)
        due_s += 0.25
        time.sleep(max(0.0, due_s - time.monotonic()))
    return True


if __name__ == "__main__":
    command, bootstrap, *pairs = sys.argv[1:]
    given = {"bootstrap.servers": bootstrap, "log_level": 0} | dict(pair.split("=", 1) for pair in pairs)
    sys.exit(not {"write": write, "audit": audit, "resume": resume, "check": check, "load": load}[command](given))
