"""Prints the records of all matching topics until it is killed. Arguments: PATTERN PROPERTY=VALUE..."""

import sys

from confluent_kafka import Consumer


def consume(pattern: str, *properties: str) -> None:
    consumer = Consumer(dict(each.split("=", 1) for each in properties))
    consumer.subscribe([pattern])
    while True:
        if (message := consumer.poll(1)) is None:
            continue
        if message.error():
            raise SystemExit(str(message.error()))
        print(message.topic(), message.partition(), message.offset(), (message.value() or b"").decode(), flush=True)


if __name__ == "__main__":
    consume(*sys.argv[1:])
