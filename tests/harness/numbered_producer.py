"""Writes numbered records to every partition until its standard input closes, and then prints the delivery reports.

The arguments are a library, the bootstrap address, the topic (also the client id), its partition count, the pause
between two records of a partition in milliseconds, and the library's settings as JSON. A report is a line with the
partition, the record's number and its offset. ``tests/interop`` has the same program in other languages.
"""

import asyncio
import json
import sys
import threading
from itertools import count

_TRANSACTION_RECORDS = 10


def _numbers(pause_s):
    stopped = threading.Event()
    threading.Thread(target=lambda: (sys.stdin.read(), stopped.set()), daemon=True).start()
    for number in count():
        yield number
        if stopped.wait(pause_s):
            return


def _librdkafka(bootstrap, topic, partitions, pause_s, settings):
    from confluent_kafka import Producer

    reports, has_transactions = [], "transactional.id" in settings

    def report(error, message):
        offset = -1 if message.offset() is None else message.offset()
        reports.append((message.partition(), int(message.value()), error.name() if error else offset))

    producer = Producer({"bootstrap.servers": bootstrap, "client.id": topic, **settings})
    if has_transactions:
        producer.init_transactions()
        producer.begin_transaction()
    for number in _numbers(pause_s):
        for partition in range(partitions):
            producer.produce(topic, b"%d" % number, partition=partition, on_delivery=report)
        producer.poll(0)
        if has_transactions and number % _TRANSACTION_RECORDS == 0:
            producer.commit_transaction()
            producer.begin_transaction()
    producer.flush()
    if has_transactions:
        producer.commit_transaction()
    return reports


def _kafka_python(bootstrap, topic, partitions, pause_s, settings):
    from kafka import KafkaProducer

    producer = KafkaProducer(bootstrap_servers=bootstrap, client_id=topic, **settings)
    sent = [
        (partition, number, producer.send(topic, b"%d" % number, partition=partition))
        for number in _numbers(pause_s)
        for partition in range(partitions)
    ]
    producer.flush()
    return [(partition, number, future.get().offset) for partition, number, future in sent]


async def _aiokafka(bootstrap, topic, partitions, pause_s, settings):
    from aiokafka import AIOKafkaProducer

    sent = []
    async with AIOKafkaProducer(bootstrap_servers=bootstrap, **settings) as producer:
        for number in _numbers(0):
            for partition in range(partitions):
                sent += [(partition, number, await producer.send(topic, b"%d" % number, partition=partition))]
            await asyncio.sleep(pause_s)
        return [(partition, number, (await future).offset) for partition, number, future in sent]


def _main(library, bootstrap, topic, partitions, pause_ms, settings):
    produce = {
        "librdkafka": _librdkafka,
        "kafka-python": _kafka_python,
        "aiokafka": lambda *arguments: asyncio.run(_aiokafka(*arguments)),
    }[library]
    for report in produce(bootstrap, topic, int(partitions), int(pause_ms) / 1000, json.loads(settings)):
        print(*report)


if __name__ == "__main__":
    _main(*sys.argv[1:])
