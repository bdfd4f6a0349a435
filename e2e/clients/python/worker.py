"""The subcommand "work" for librdkafka, kafka-python and aiokafka. See e2e/doc.go. E2E_LIBRARY selects the library."""

import asyncio
import os
import sys
import time

RECORD_TIME = 0.01
BATCH_TIME, BATCH_SIZE = (0, 1) if sys.argv[-1] == "record" else (0.3, 50)


def process(partition, offset, value):
    """Returns the seconds for which the caller must sleep."""
    print("read", time.time_ns() // 1000, partition, offset, flush=True)
    if value == b"crash":
        os._exit(1)
    return {b"hang": 3600, b"slow": 1, b"instant": 0}.get(value, RECORD_TIME)


def sleep(seconds):
    """Unlike time.sleep(0), which can take a millisecond on a busy machine, this keeps the processor."""
    if seconds:
        time.sleep(seconds)


def librdkafka(bootstrap, topic, group, mode, auto):
    from confluent_kafka import Consumer, KafkaException, TopicPartition
    from librdkafka import member

    config = member(bootstrap, group, mode)
    for name in "session.timeout.ms", "heartbeat.interval.ms":
        config.pop(name, None)
    if "E2E_MAX_POLL_MS" in os.environ:
        config["max.poll.interval.ms"] = int(os.environ["E2E_MAX_POLL_MS"])
        if not mode.startswith("kip848"):
            config["session.timeout.ms"] = config["max.poll.interval.ms"]
    config["auto.offset.reset"] = os.environ.get("E2E_RESET", "earliest")
    consumer = Consumer({**config, "enable.auto.commit": auto})
    consumer.subscribe([topic])
    while True:
        records = [r for r in consumer.consume(1 if auto else BATCH_SIZE, 0.2) if not r.error()]
        for r in records:
            sleep(process(r.partition(), r.offset(), r.value()))
        if any(r.value() == b"close" for r in records):
            consumer.close()
            sys.exit(1)
        if any(r.value() == b"unsubscribe" for r in records):
            consumer.unsubscribe()
            time.sleep(0 if auto else 3600)  # without another poll, it goes silent instead of leaving
        if len(records) == 1 and records[0].value() == b"retry":
            consumer.seek(TopicPartition(topic, records[0].partition(), records[0].offset()))
            continue
        if records and not auto:
            time.sleep(BATCH_TIME)
            try:
                consumer.commit(asynchronous=False)
            except KafkaException as e:
                print("refused", e, flush=True)


def kafka_python(bootstrap, topic, group, _, auto):
    from kafka import KafkaConsumer
    from kafka.errors import KafkaError

    consumer = KafkaConsumer(
        topic, bootstrap_servers=bootstrap, group_id=group, enable_auto_commit=auto, auto_offset_reset="earliest")
    while True:
        records = sum(consumer.poll(timeout_ms=1000, max_records=BATCH_SIZE).values(), [])
        for r in records:
            sleep(process(r.partition, r.offset, r.value))
        if auto:
            continue
        time.sleep(BATCH_TIME)  # also after an empty poll, which makes kafka-python discard an assignment
        try:
            if records:
                consumer.commit()
        except KafkaError as e:
            print("refused", repr(e), flush=True)


async def aiokafka(bootstrap, topic, group, _, auto):
    from aiokafka import AIOKafkaConsumer
    from aiokafka.errors import KafkaError

    consumer = AIOKafkaConsumer(
        topic, bootstrap_servers=bootstrap, group_id=group, enable_auto_commit=auto, auto_offset_reset="earliest")
    await consumer.start()
    while True:
        batches = await consumer.getmany(timeout_ms=500, max_records=BATCH_SIZE)
        for r in sum(batches.values(), []):
            await asyncio.sleep(process(r.partition, r.offset, r.value))
        if batches and not auto:
            await asyncio.sleep(BATCH_TIME)
            try:
                await consumer.commit({tp: records[-1].offset + 1 for tp, records in batches.items()})
            except KafkaError as e:
                print("refused", repr(e), flush=True)


if __name__ == "__main__":
    libraries = {
        "librdkafka": librdkafka, "kafka-python": kafka_python, "aiokafka": lambda *a: asyncio.run(aiokafka(*a))}
    libraries[os.environ["E2E_LIBRARY"]](*sys.argv[2:6], sys.argv[6] == "auto")
