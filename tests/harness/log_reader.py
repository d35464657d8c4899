"""Reads partitions from beginning to end with a real consumer."""

from collections.abc import Collection, Iterator

from confluent_kafka import Consumer, KafkaError, Message, TopicPartition


def whole_log(
    bootstrap: str, topic: str, partitions: Collection[int], *, start: int = 0, **settings: object
) -> Iterator[Message]:
    """Yield every record in the order received. ``settings`` are librdkafka's, with underscores for dots."""
    config = {
        "bootstrap.servers": bootstrap,
        "group.id": "unused",
        "enable.auto.commit": False,
        "auto.offset.reset": "error",
        "enable.partition.eof": True,
    }
    consumer = Consumer(config | {name.replace("_", "."): value for name, value in settings.items()})
    consumer.assign([TopicPartition(topic, partition, start) for partition in partitions])
    ended: set[int] = set()
    while not ended.issuperset(partitions):
        message = consumer.poll(30)
        assert message is not None, f"no end of partitions {set(partitions) - ended} of '{topic}'"
        if message.error() is None:
            yield message
        else:
            assert message.error().code() == KafkaError._PARTITION_EOF, message.error()
            ended.add(message.partition())
    consumer.close()
