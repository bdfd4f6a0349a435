"""Four librdkafka consumers in one process, with the range assignor: backfill_threads.py TOPIC GROUP.

It takes its brokers from the environment. Each waits 10 ms for a record, and then prints "read MICROS P OFFSET".
"""

import os
import sys
import threading
import time

from confluent_kafka import Consumer

topic, group = sys.argv[1:]


def consume():
    consumer = Consumer({
        "bootstrap.servers": os.environ["KAFKA_BOOTSTRAP_SERVERS"], "group.id": group,
        "partition.assignment.strategy": "range"})
    consumer.subscribe([topic])
    while True:
        record = consumer.poll(0.2)
        if record is not None and not record.error():
            time.sleep(0.01)
            os.write(1, f"read {time.time_ns() // 1000} {record.partition()} {record.offset()}\n".encode())


for _ in range(4):
    threading.Thread(target=consume).start()
