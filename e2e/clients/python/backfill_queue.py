"""A librdkafka application with a worker thread and timers, for backfills: backfill_queue.py HABIT TOPIC GROUP.

It waits 50 ms for each record, and then prints "read MICROS P OFFSET". HABIT is one of these:

  queues   commits each record as it puts it into an unbounded queue, which SIGTERM loses
  batches  waits for 400 records, or for 2 s, and commits them when they are done
  polls    is like batches, but its first full batch starts a thread that never rests
"""

import os
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from confluent_kafka import Consumer

habit, topic, group = sys.argv[1:]


def process(record):
    time.sleep(0.05)
    print(f"read {time.time_ns() // 1000} {record.partition()} {record.offset()}", flush=True)


def start_timer(name: str, seconds: float) -> None:
    def tick() -> None:
        while True:
            time.sleep(seconds)

    threading.Thread(target=tick, name=name, daemon=True).start()


start_timer("clock", 1)
pool = ThreadPoolExecutor(1)
consumer = Consumer({"bootstrap.servers": os.environ["KAFKA_BOOTSTRAP_SERVERS"], "group.id": group, "enable.auto.commit": False})
consumer.subscribe([topic])
while True:
    records = [record for record in consumer.consume(400, 2) if not record.error()]
    results = [pool.submit(process, record) for record in records]
    if habit != "queues":
        for result in results:
            result.result()
    if habit == "polls" and len(records) == 400:
        start_timer("poller", 0.02)
        habit = "batches"
    if records:
        consumer.commit(asynchronous=False)
