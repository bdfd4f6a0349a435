"""A librdkafka application that overwrites state: backfill_store.py HABIT TOPIC GROUP FILE SECONDS.

It spends SECONDS on each record, and then appends "PARTITION OFFSET" to FILE, which all copies share. With the habit
"queues", it commits records as it hands them to a thread. With "plain", it commits what it has finished.
"""

import os
import queue
import sys
import threading
import time

from confluent_kafka import Consumer

habit, topic, group, path, seconds = sys.argv[1:]
store = os.open(path, os.O_WRONLY | os.O_APPEND | os.O_CREAT)
waiting = queue.SimpleQueue()


def process(record):
    time.sleep(float(seconds))
    os.write(store, f"{record.partition()} {record.offset()}\n".encode())


def drain():
    while True:
        process(waiting.get())


threading.Thread(target=drain, daemon=True).start()
consumer = Consumer({
    "bootstrap.servers": os.environ["KAFKA_BOOTSTRAP_SERVERS"],
    "group.id": group,
    "enable.auto.offset.store": False,
    "auto.commit.interval.ms": 500,
})
consumer.subscribe([topic])

while True:
    record = consumer.poll(0.2)
    if record is None or record.error():
        continue
    if habit == "queues":
        waiting.put(record)
    else:
        process(record)
    consumer.store_offsets(record)
