"""librdkafka consumers with the troubles that 'groups explain' tells apart: KIND BOOTSTRAP TOPIC GROUP PROTOCOL."""

import os
import sys
import time

from confluent_kafka import Consumer, TopicPartition

BAD_OFFSET = 20


def consume(kind, bootstrap, topic, group, protocol):
    config = {
        "bootstrap.servers": bootstrap, "group.id": group, "group.protocol": protocol, "client.id": kind,
        "auto.offset.reset": "earliest", "enable.auto.offset.store": False}
    if kind == "rare":
        config["auto.commit.interval.ms"] = 90000
    consumer = Consumer(config)
    if kind == "assign":
        consumer.assign([TopicPartition(topic, 0)])
    else:
        consumer.subscribe([topic])

    while True:
        record = consumer.poll(1)
        if record is None:
            continue
        if record.error():
            print(record.error(), file=sys.stderr)
            continue
        if record.offset() >= BAD_OFFSET and not survive(kind, consumer, record):
            consumer.close()
            return
        consumer.store_offsets(record)


def survive(kind, consumer, record):
    """Processes a record from the bad one on. Returns whether the consumer continues."""
    position = [TopicPartition(record.topic(), record.partition(), record.offset())]
    if kind == "slow":
        time.sleep(1)
    if kind == "hung":
        time.sleep(3600)
    while kind == "repeating":
        consumer.commit(offsets=position, asynchronous=False)
        time.sleep(5)
    if kind == "killed":
        consumer.commit(offsets=position, asynchronous=False)
        os.execv(sys.executable, [sys.executable] + sys.argv)
    return kind not in ("closing", "stopped")


if __name__ == "__main__":
    consume(*sys.argv[1:])
    while sys.argv[1] == "closing":
        time.sleep(10)
        consume(*sys.argv[1:])
