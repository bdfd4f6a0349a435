"""A chat client: it sends each line you type and prints other users' messages."""

import json
import os
import sys
import threading

from kafka import KafkaConsumer, KafkaProducer
from kafka.admin import KafkaAdminClient, NewTopic
from kafka.errors import TopicAlreadyExistsError

ROOM = "chat-room"

if len(sys.argv) != 2:
    sys.exit("usage: python3 chat.py NAME")
user = sys.argv[1]
server = os.environ.get("BOOTSTRAP_SERVERS", "127.0.0.1:19092")

admin = KafkaAdminClient(bootstrap_servers=server)
try:
    admin.create_topics([NewTopic(ROOM, num_partitions=1, replication_factor=1)])
except TopicAlreadyExistsError:
    pass
admin.close()

producer = KafkaProducer(bootstrap_servers=server)
consumer = KafkaConsumer(
    ROOM,
    bootstrap_servers=server,
    group_id="chat-" + user,  # one group per user, so each has their own offset
    auto_offset_reset="earliest",
    enable_auto_commit=False,
    session_timeout_ms=6000,
    heartbeat_interval_ms=2000,
)
leaving = threading.Event()


def show(value):
    try:
        message = json.loads(value)
        if message["user"] != user:
            print(f"{message['user']}: {message['message']}", flush=True)
    except (ValueError, KeyError, TypeError):
        pass  # ignore records in other formats


def listen():
    while not leaving.is_set():
        for records in consumer.poll(timeout_ms=1000).values():
            for record in records:
                show(record.value)
            consumer.commit()
    consumer.close()


print(f"You are in the room, {user}. Type a line to send it, or Ctrl-D to quit.", flush=True)
listener = threading.Thread(target=listen)
listener.start()
try:
    for line in sys.stdin:
        message = {"user": user, "message": line.rstrip("\n")}
        producer.send(ROOM, json.dumps(message).encode()).get()
except KeyboardInterrupt:
    pass
leaving.set()
listener.join()
producer.close()
