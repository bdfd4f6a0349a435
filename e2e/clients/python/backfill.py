"""A librdkafka application with default settings, for backfills: backfill.py HABIT TOPIC GROUP.

It takes its brokers from the environment. It waits 3 ms for each record, and then prints "read MICROS P OFFSET". A
record with the value crash or hang makes it do that. HABIT is "plain", or one of the names below.
"""

import os
import sys
import time

from confluent_kafka import OFFSET_BEGINNING, OFFSET_END, Consumer, Producer, TopicPartition

habit, topic, group = sys.argv[1:]
brokers = {"bootstrap.servers": os.environ["KAFKA_BOOTSTRAP_SERVERS"]}


def on_assign(consumer, partitions):
    if habit.startswith("seeks-"):
        for p in partitions:
            p.offset = {"seeks-to-end": OFFSET_END, "seeks-to-start": OFFSET_BEGINNING}[habit]
        consumer.assign(partitions)


def process(record):
    if record.value() == b"crash":
        os._exit(1)
    time.sleep(3600 if record.value() == b"hang" else 0.003)
    print(f"read {time.time_ns() // 1000} {record.partition()} {record.offset()}", flush=True)


if habit == "transactions":
    Producer({**brokers, "transactional.id": group}).init_transactions()

other = None
if habit == "two-groups":
    other = Consumer({**brokers, "group.id": group + "-other", "auto.offset.reset": "earliest"})
    other.subscribe([topic], on_assign=lambda _, partitions: print("other group has", len(partitions), flush=True))

consumer = Consumer({**brokers, "group.id": group, "enable.auto.commit": not habit.startswith("commits-")})
consumer.subscribe([topic], on_assign=on_assign)
count = 0
while True:
    if other is not None:
        other.poll(0)
    for record in consumer.consume(1, 0.2):
        if record.error():
            print("error", record.error(), flush=True)
            continue
        process(record)
        count += 1
        if habit == "jumps-to-end" and count == 10:
            consumer.seek(TopicPartition(topic, record.partition(), OFFSET_END))
        if habit == "commits-own-offset":
            consumer.commit(offsets=[TopicPartition(topic, record.partition(), record.offset())], asynchronous=False)
        if habit == "commits-by-count" and count % 150 == 0:
            consumer.commit(asynchronous=False)
