"""Prints each month's open, high, low, close and volume. After a restart, it resumes where it stopped."""

import json
import os
import signal
import sys

from kafka import KafkaConsumer, OffsetAndMetadata, TopicPartition
from kafka.admin import KafkaAdminClient, NewTopic
from kafka.errors import TopicAlreadyExistsError

TOPIC = "stock-market"

server = os.environ.get("BOOTSTRAP_SERVERS", "127.0.0.1:19092")

admin = KafkaAdminClient(bootstrap_servers=server)
try:  # one partition keeps the days in order
    admin.create_topics([NewTopic(TOPIC, num_partitions=1, replication_factor=1)])
except TopicAlreadyExistsError:
    pass
admin.close()

consumer = KafkaConsumer(
    TOPIC,
    bootstrap_servers=server,
    group_id="monthly-prices",  # committed offsets are stored under this name
    auto_offset_reset="earliest",
    enable_auto_commit=False,
    session_timeout_ms=6000,
    heartbeat_interval_ms=2000,
)
partition = TopicPartition(TOPIC, 0)
signal.signal(signal.SIGTERM, signal.default_int_handler)  # the same as Ctrl-C


def show(month, offset, days):
    high = max((day["High"] for day in days), key=float)
    low = min((day["Low"] for day in days), key=float)
    volume = sum(int(day["Volume"]) for day in days)
    print(f"{month} from offset {offset}: open {days[0]['Open']} high {high} low {low}",
          f"close {days[-1]['Close/Last']} volume {volume}", flush=True)


try:
    if len(sys.argv) > 1:  # start at this offset instead of the committed one
        while not consumer.assignment():
            consumer.poll(timeout_ms=1000)
        consumer.seek(partition, int(sys.argv[1]))
    month = None
    for record in consumer:
        day = json.loads(record.value)
        if day["Date"][:7] != month:
            if month:
                show(month, first, list(days.values()))
                # Commit the start of the new month, so that a restart rereads the whole month.
                consumer.commit({partition: OffsetAndMetadata(record.offset, "", -1)})
            month, first, days = day["Date"][:7], record.offset, {}
        days[day["Date"]] = day  # keyed by date, because a reconnect may redeliver records
except KeyboardInterrupt:
    pass
consumer.close()
