"""The workload that tests/hosts/workloads.py describes: ``python workload.py BOOTSTRAP NAME``.

It also runs with an old confluent-kafka on another Python, so it imports nothing of Raylog.
"""

import itertools
import os
import sys
import threading
import time
import traceback
from contextlib import closing

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient

PARTITIONS = 3
ABORT_EVERY = 3
PAUSE_S = 1
TOPICS = ["idempotent", "transactional"]


def report(*words):
    """A single write keeps the lines of different threads apart."""
    os.write(sys.stdout.fileno(), f"{' '.join(map(str, words))}\n".encode())


def produce(connection, name, topic, stopping):
    is_transactional = topic == "transactional"
    producer = Producer(connection | ({"transactional.id": name} if is_transactional else {"enable.idempotence": True}))
    if is_transactional:
        producer.init_transactions()
        group = group_metadata(connection, f"{name}-transactions")
    for round_number in itertools.count(1):
        if stopping.wait(PAUSE_S):
            break
        if is_transactional:
            producer.begin_transaction()
        offsets = write_round(producer, name, topic, round_number * PARTITIONS)
        if is_transactional:
            producer.send_offsets_to_transaction([TopicPartition(topic, 0, max(offsets))], group)
        if is_transactional and round_number % ABORT_EVERY == 0:
            producer.abort_transaction()
            for number in offsets:
                report("abort", topic, number)
            continue
        if is_transactional:
            producer.commit_transaction()
        for number, offset in offsets.items():
            report("ack", topic, number, -1 if offset is None else offset)
    report("finished", topic)


def group_metadata(connection, group):
    with closing(Consumer({**connection, "group.id": group})) as consumer:
        return consumer.consumer_group_metadata()


def write_round(producer, name, topic, first):
    """Write a record to each partition, and return the offsets by record number."""
    results = []
    for partition in range(PARTITIONS):
        report("send", topic, first + partition)
        value = f"{name}-{first + partition}"
        producer.produce(topic, value, partition=partition, on_delivery=lambda *result: results.append(result))
    producer.flush()
    assert [error for error, _ in results] == [None] * PARTITIONS, results
    return {first + message.partition(): message.offset() for _, message in results}


def consume(connection, name, member):
    offsets = {}

    def on_assign(_, partitions):
        for part in partitions:
            report("assigned", member, part.topic, part.partition)

    consumer = Consumer({**connection, "group.id": name, "auto.offset.reset": "earliest", "enable.auto.commit": False})
    consumer.subscribe(TOPICS, on_assign=on_assign, on_revoke=lambda *_: offsets.clear())
    while True:
        while (message := consumer.poll(0)) is not None:
            if message.error():
                print(message.error(), file=sys.stderr)
                continue
            report("poll", member, message.topic(), message.partition(), message.offset(), message.value().decode())
            offsets[message.topic(), message.partition()] = message.offset() + 1
        if offsets:
            commit(consumer, member, [TopicPartition(*part, offset) for part, offset in offsets.items()])
            offsets.clear()
        time.sleep(PAUSE_S)


def commit(consumer, member, partitions):
    for part in partitions:
        report("commit", member, part.topic, part.partition, part.offset)
    try:
        for part in consumer.commit(offsets=partitions, asynchronous=False):
            if part.error is None:
                report("commit-ack", member, part.topic, part.partition)
    except KafkaException as error:
        print(error, file=sys.stderr)


def list_groups(connection):
    admin = AdminClient(connection)
    while True:
        try:
            listed = admin.list_consumer_groups().result()
            if listed.errors:
                print(listed.errors, file=sys.stderr)
            else:
                report("groups", *(group.group_id for group in listed.valid))
        except KafkaException as error:
            print(error, file=sys.stderr)
        time.sleep(PAUSE_S)


def exit_with(failure):
    traceback.print_exception(failure.exc_type, failure.exc_value, failure.exc_traceback)
    os._exit(1)


def main(bootstrap, name):
    connection, stopping = {"bootstrap.servers": bootstrap}, threading.Event()
    threading.excepthook = exit_with
    for topic in TOPICS:
        threading.Thread(target=produce, args=(connection, name, topic, stopping)).start()
    for member in ("a", "b"):
        threading.Thread(target=consume, args=(connection, name, member)).start()
    threading.Thread(target=list_groups, args=(connection,)).start()
    sys.stdin.read()
    stopping.set()


if __name__ == "__main__":
    main(*sys.argv[1:])
