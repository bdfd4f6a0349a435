"""The subcommand "serve" for librdkafka, with automatic commits. See e2e/doc.go.

With the mode "own-offsets", it continues after the last record that it has processed, whatever the group's offset is.
"""

import sys
import time

from confluent_kafka import Consumer


def serve(bootstrap: str, topic: str, group: str, mode: str) -> None:
    positions = {}

    def restore(consumer, partitions):
        for p in partitions:
            p.offset = positions.get(p.partition, p.offset)
        consumer.assign(partitions)

    consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": group, "auto.offset.reset": "earliest"})
    consumer.subscribe([topic], **({"on_assign": restore} if mode == "own-offsets" else {}))
    while True:
        record = consumer.poll(0.5)
        if record is None or record.error():
            continue
        print("read", time.time_ns() // 1000, record.partition(), record.offset(), flush=True)
        time.sleep({b"backlog": 0.05, b"quick": 0.01}.get(record.value(), 0))
        positions[record.partition()] = record.offset() + 1


if __name__ == "__main__":
    serve(*sys.argv[2:6])
