"""Produces the daily prices in a CSV file, one record every 20 ms."""

import csv
import json
import os
import sys
import time
from pathlib import Path

from kafka import KafkaProducer
from kafka.admin import KafkaAdminClient, NewTopic
from kafka.errors import TopicAlreadyExistsError

TOPIC = "stock-market"

file = sys.argv[1] if len(sys.argv) > 1 else Path(__file__).parent.parent / "prices.csv"
server = os.environ.get("BOOTSTRAP_SERVERS", "127.0.0.1:19092")

admin = KafkaAdminClient(bootstrap_servers=server)
try:  # one partition keeps the days in order
    admin.create_topics([NewTopic(TOPIC, num_partitions=1, replication_factor=1)])
except TopicAlreadyExistsError:
    pass
admin.close()

producer = KafkaProducer(bootstrap_servers=server)
with open(file, newline="") as rows:
    for day in csv.DictReader(rows):
        sent = producer.send(TOPIC, json.dumps(day).encode()).get()
        time.sleep(0.02)
producer.close()
print("sent up to offset", sent.offset)
