"""Prints the offset at which an assign() consumer starts in partition 0.

The arguments are LIBRARY BOOTSTRAP TOPIC GROUP.
"""

import asyncio
import sys


def kafka_python(bootstrap: str, topic: str, group: str) -> int:
    from kafka import KafkaConsumer, TopicPartition

    consumer = KafkaConsumer(bootstrap_servers=bootstrap, group_id=group, enable_auto_commit=False)
    consumer.assign([TopicPartition(topic, 0)])
    return next(consumer).offset


def aiokafka(bootstrap: str, topic: str, group: str) -> int:
    from aiokafka import AIOKafkaConsumer, TopicPartition

    async def read() -> int:
        async with AIOKafkaConsumer(bootstrap_servers=bootstrap, group_id=group, enable_auto_commit=False) as consumer:
            consumer.assign([TopicPartition(topic, 0)])
            return (await consumer.getone()).offset

    return asyncio.run(read())


if __name__ == "__main__":
    first_offset = {"kafka-python": kafka_python, "aiokafka": aiokafka}[sys.argv[1]]
    print("read", first_offset(*sys.argv[2:]), flush=True)
