"""A librdkafka application with default settings, for backfills: backfill.py HABIT TOPIC GROUP.

It takes its brokers from the environment. It waits 3 ms for each record, and then prints "read MICROS P OFFSET". A
record with the value crash, hang or slow makes it do or be that. HABIT is "plain", or one of the names below.
"""

import contextlib
import os
import signal
import sys
import time

from confluent_kafka import OFFSET_BEGINNING, OFFSET_END, Consumer, KafkaException, Producer, TopicPartition

habit, topic, group = sys.argv[1:]
brokers = {"bootstrap.servers": os.environ["KAFKA_BOOTSTRAP_SERVERS"]}


def on_assign(consumer, partitions):
    if habit.startswith("seeks-"):
        for p in partitions:
            stored = int(os.environ.get("STORED_OFFSET", "0"))
            p.offset = {"seeks-to-end": OFFSET_END, "seeks-to-start": OFFSET_BEGINNING, "seeks-to-stored": stored}[habit]
        consumer.assign(partitions)


def on_revoke(consumer, _):
    if habit == "commits-on-revocation" and count > 0:
        consumer.commit(asynchronous=False)


def process(record):
    if record.value() == b"crash":
        os._exit(1)
    time.sleep({b"hang": 3600, b"slow": 15}.get(record.value(), 0.003))
    print(f"read {time.time_ns() // 1000} {record.partition()} {record.offset()}", flush=True)


if habit == "transactions":
    Producer({**brokers, "transactional.id": group}).init_transactions()

if habit == "fails-at-sigterm":
    signal.signal(signal.SIGTERM, lambda *_: os._exit(1))
if habit == "ignores-sigterm":
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
is_running = True
if habit == "closes":
    signal.signal(signal.SIGTERM, lambda *_: globals().update(is_running=False))
if habit == "tls":
    brokers["security.protocol"] = "SSL"
if habit == "sasl":
    brokers.update({"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "PLAIN", "sasl.username": "app", "sasl.password": "x"})

if habit == "looks-up":
    table = Consumer({**brokers, "group.id": group + "-table", "auto.offset.reset": "earliest"})
    table.subscribe([os.environ["TABLE_TOPIC"]])
    print("table has", len(table.consume(100, 60)), flush=True)

other = None
if habit == "two-groups":
    other = Consumer({**brokers, "group.id": group + "-other", "auto.offset.reset": "earliest"})
    other.subscribe([topic], on_assign=lambda _, partitions: print("other group has", len(partitions), flush=True))

consumer = Consumer({**brokers, "group.id": group, "enable.auto.commit": not habit.startswith("commits-")})
if habit == "assigns":
    consumer.assign([TopicPartition(topic, 1, OFFSET_BEGINNING)])
else:
    consumer.subscribe([topic, *os.environ.get("MORE_TOPICS", "").split()], on_assign=on_assign, on_revoke=on_revoke)

count = 0
while is_running:
    if other is not None:
        other.poll(0)
    if habit == "renews-idle-consumer" and count % 500 == 499:
        idle = Consumer({**brokers, "group.id": group})
        idle.subscribe([os.environ["RETRY_TOPIC"]])
        while not idle.memberid():
            idle.poll(0.1)
            for record in consumer.consume(1, 0.1):
                process(record)
        print("the idle consumer has joined", flush=True)
        idle.close()
        habit = "plain"

    records = consumer.consume(100 if habit == "commits-first" else 1, 0.2)
    if habit == "commits-first" and records:
        with contextlib.suppress(KafkaException):
            consumer.commit(asynchronous=False)
    for record in records:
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
consumer.close()
