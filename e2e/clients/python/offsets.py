"""Reads a partition of __consumer_offsets with kafka-python, and prints the offsets that are committed for partitions 0.

The decoder shares nothing with the sidecar's, and accepts no more than Burrow does: offset values of the versions 0, 1 and 3.
"""

import io
import struct
import sys

from kafka import KafkaConsumer, TopicPartition
from kafka.errors import KafkaConnectionError

# The fields between the offset and the metadata, and after that, by version.
AROUND_METADATA = {0: ("", "q"), 1: ("", "qq"), 3: ("i", "q")}


def take(stream, fields):
    return struct.unpack(">" + fields, stream.read(struct.calcsize(">" + fields)))


def string(stream):
    return stream.read(take(stream, "h")[0]).decode()


def show(record):
    key, value = io.BytesIO(record.key), io.BytesIO(record.value)
    (kind,) = take(key, "h")
    assert kind in (0, 1, 2), f"key type {kind}"
    if kind == 2 or record.value is None:
        return
    group, _, (partition,) = string(key), string(key), take(key, "i")
    version, offset = take(value, "hq")
    before, after = AROUND_METADATA[version]
    take(value, before)
    string(value)
    assert take(value, after)[0] == record.timestamp, "the record's time is not the commit's"
    assert not key.read() and not value.read(), "bytes are left over"
    if partition == 0:
        print(group, offset, flush=True)


def main(bootstrap, partition, start):
    consumer = KafkaConsumer(bootstrap_servers=bootstrap.split(","), auto_offset_reset="none")
    where = TopicPartition("__consumer_offsets", int(partition))
    consumer.assign([where])
    consumer.seek(where, int(start))
    while True:
        try:
            for record in consumer.poll(timeout_ms=1000).get(where, []):
                show(record)
        except KafkaConnectionError:  # a sidecar restarts
            continue


if __name__ == "__main__":
    main(*sys.argv[1:])
