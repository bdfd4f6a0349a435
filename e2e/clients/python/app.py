"""The subcommand "app" for librdkafka. See e2e/doc.go."""

import os
import queue
import sys
import threading
import time

from confluent_kafka import Consumer, KafkaError, KafkaException, Message, Producer, TopicPartition
from librdkafka import say


def check_delivery(error: KafkaError | None, _: Message) -> None:
    if error:
        raise KafkaException(error)


def commit(consumer: Consumer, offsets: list[TopicPartition]) -> None:
    try:
        consumer.commit(offsets=offsets, asynchronous=False)
    except KafkaException as e:
        say(f"refused {e}")


def end_transaction(consumer: Consumer, producer: Producer, offsets: list[TopicPartition], records: list[Message]) -> None:
    try:
        producer.send_offsets_to_transaction(offsets, consumer.consumer_group_metadata())
        producer.commit_transaction()
    except KafkaException as e:
        if not e.args[0].txn_requires_abort():
            raise
        say(f"refused {e}")
        producer.abort_transaction()
        for r in {r.partition(): r for r in reversed(records)}.values():
            consumer.seek(TopicPartition(r.topic(), r.partition(), r.offset()))


def run(bootstrap: str, source: str, target: str, group: str, kind: str, name: str, *partitions: str) -> None:
    transactional = kind == "transactional"
    settings = {
        "cooperative": {"partition.assignment.strategy": "cooperative-sticky"},
        "kip848": {"group.protocol": "consumer"},
        "static": {"group.instance.id": name},
        "static848": {"group.instance.id": name, "group.protocol": "consumer"},
    }.get(kind, {})
    if session := os.environ.get("E2E_SESSION_MS"):
        settings["session.timeout.ms"] = session
    consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": group, "enable.auto.commit": False, **settings})
    producer = Producer({"bootstrap.servers": bootstrap,
                         **({"transactional.id": name} if transactional else {"on_delivery": check_delivery})})
    if transactional:
        producer.init_transactions()
    records: list[Message] = []

    def forget(_: Consumer, revoked: list[TopicPartition]) -> None:  # their next owner reads them again
        records[:] = [r for r in records if r.partition() not in {tp.partition for tp in revoked}]

    if kind == "assign":
        consumer.assign([TopicPartition(source, int(p)) for p in partitions])
    else:
        consumer.subscribe([source], on_revoke=forget)
    commands: queue.Queue[str] = queue.Queue()
    threading.Thread(target=lambda: [commands.put(line.strip()) for line in sys.stdin], daemon=True).start()
    slow = False
    while (command := "0" if commands.empty() else commands.get()) != "leave":
        if command in ("slow", "fast"):
            slow = command == "slow"
        else:
            time.sleep(int(command))
        records.clear()
        while (r := consumer.poll(0.02 if records else 0.5)) is not None:
            if not r.error():
                records.append(r)
            elif r.error().fatal() or r.error().code() == KafkaError._FATAL:
                raise KafkaException(r.error())
            else:
                say(f"error {r.error()}")
        if not records:
            continue
        if transactional:
            producer.begin_transaction()
        for r in records:
            say(f"read {time.time_ns() // 1000} {r.partition()} {r.offset()}")
            producer.produce(target, f"{r.partition()} {r.offset()}")
        producer.flush()
        if slow:
            time.sleep(40)
        offsets = list({r.partition(): TopicPartition(source, r.partition(), r.offset() + 1) for r in records}.values())
        if transactional:
            end_transaction(consumer, producer, offsets, records)
        else:
            commit(consumer, offsets)
    consumer.close()


if __name__ == "__main__":
    try:
        run(*sys.argv[2:])
    except KafkaException as e:
        say(f"fatal {e}")
        os._exit(1)
    os._exit(0)  # the interpreter would wait for the thread that reads stdin
