"""A librdkafka application with a worker thread and timers, for backfills: backfill_queue.py HABIT TOPIC GROUP.

It waits 50 ms for each record, and then prints "read MICROS P OFFSET". HABIT is one of these:

  queues   commits each record as it puts it into an unbounded queue, which SIGTERM loses
  pool     is like queues, with 32 threads that each wait 1.3 s for a record
  steps    is like pool, with 5 s for a record, so that its threads wake up together
  shares   is like pool, with 48 threads that take turns on two connections, for 700 ms
  batches  waits for 400 records, or for 2 s, and commits them when they are done
  polls    is like batches, but its first full batch starts a thread that never rests

With several threads it prints only at SIGTERM, because work on a socket does not show as write calls either.
"""

import os
import signal
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from confluent_kafka import Consumer

habit, topic, group = sys.argv[1:]
threads, connections, delay = {"pool": (32, 32, 1.3), "steps": (32, 32, 5), "shares": (48, 2, 0.7)}.get(habit, (1, 1, 0.05))
connection = threading.Semaphore(connections)
unprinted = []


def process(record):
    with connection:
        time.sleep(delay)
    line = f"read {time.time_ns() // 1000} {record.partition()} {record.offset()}"
    if threads == 1:
        print(line, flush=True)
    else:
        unprinted.append(line)


def print_and_exit(*_) -> None:
    print("\n".join(unprinted), flush=True)
    os._exit(0)


def start_timer(name: str, seconds: float) -> None:
    def tick() -> None:
        while True:
            time.sleep(seconds)

    threading.Thread(target=tick, name=name, daemon=True).start()


start_timer("clock", 1)
if threads > 1:
    signal.signal(signal.SIGTERM, print_and_exit)
pool = ThreadPoolExecutor(threads, thread_name_prefix="db")  # short, so that Linux shows each number
consumer = Consumer({"bootstrap.servers": os.environ["KAFKA_BOOTSTRAP_SERVERS"], "group.id": group, "enable.auto.commit": False})
consumer.subscribe([topic])
while True:
    records = [record for record in consumer.consume(400, 2) if not record.error()]
    results = [pool.submit(process, record) for record in records]
    if habit in ("batches", "polls"):
        for result in results:
            result.result()
    if habit == "polls" and len(records) == 400:
        start_timer("poller", 0.02)
        habit = "batches"
    if records:
        consumer.commit(asynchronous=False)
