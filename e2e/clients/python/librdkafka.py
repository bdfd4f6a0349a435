"""librdkafka, by way of confluent-kafka, behind the drivers' line protocol (see e2e/doc.go); it does as its own
examples/transactions.c."""

import os
import sys
import threading
import time

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, KafkaException, Producer, TopicPartition


def say(line):
    sys.stdout.write(line + "\n")
    sys.stdout.flush()


def member(bootstrap, group, flavour):
    config = {
        "bootstrap.servers": bootstrap, "group.id": group, "enable.auto.commit": False, "auto.offset.reset": "earliest",
        "client.id": os.environ.get("E2E_CLIENT_ID", "rdkafka"), "topic.metadata.refresh.interval.ms": 5000}
    if flavour.startswith("kip848"):
        config["group.protocol"] = "consumer"
        if "E2E_ASSIGNOR" in os.environ:
            config["group.remote.assignor"] = os.environ["E2E_ASSIGNOR"]
    else:
        config.update({"session.timeout.ms": int(os.environ.get("E2E_SESSION_MS", 6000)), "heartbeat.interval.ms": 500})
    if flavour == "cooperative":
        config["partition.assignment.strategy"] = "cooperative-sticky"
    if ":" in flavour:
        config["group.instance.id"] = flavour.split(":")[1]
    return config


def consume(bootstrap, topic, group, flavour):
    consumer = Consumer({**member(bootstrap, group, flavour), "reconnect.backoff.max.ms": 1000})
    mine = set()

    def change(what, apply):
        def changed(_, partitions):
            for tp in partitions:
                say("%s %d %s/%d" % (what, time.time_ns() // 1000, tp.topic, tp.partition))
                apply((tp.partition, tp.topic))
            say(("assigned " + ",".join(str(p) for p, _ in sorted(mine))).strip())
        return changed

    leave = threading.Event()
    threading.Thread(target=lambda: (sys.stdin.readline(), leave.set()), daemon=True).start()
    consumer.subscribe([topic], on_assign=change("gains", mine.add), on_revoke=change("loses", mine.discard))
    while not leave.is_set():
        r = consumer.poll(0.1)  # not a batch: a rebalance in the middle of one would leave its first records uncommitted
        if r is None:
            continue
        if r.error():
            if r.error().fatal() or r.error().code() == KafkaError._FATAL:
                raise KafkaException(r.error())
            say("error %s" % r.error())
            continue
        say("got %d %d %s" % (r.partition(), r.offset(), (r.key() or b"").decode(errors="replace")))
        try:
            consumer.commit(r, asynchronous=False)
            say("committed")
        except KafkaException as e:
            say("refused %s" % e)
    consumer.close()
    say("left")


def transact(consumer, producer, records, target):
    producer.begin_transaction()
    for r in records:
        producer.produce(target, r.value(), r.key())
    offsets = {r.partition(): TopicPartition(r.topic(), r.partition(), r.offset() + 1) for r in records}
    producer.send_offsets_to_transaction(list(offsets.values()), consumer.consumer_group_metadata())
    producer.commit_transaction()


def stable_offsets(consumer, partitions):
    """Returns the partitions with their committed offsets, once no open transaction includes them."""
    while partitions:
        found = consumer.committed([TopicPartition(tp.topic, tp.partition) for tp in partitions], timeout=20)
        if not any(tp.error for tp in found):
            return [TopicPartition(tp.topic, tp.partition, OFFSET_BEGINNING if tp.offset < 0 else tp.offset)
                    for tp in found]
        time.sleep(0.1)
    return []


def rewind(consumer):
    for tp in stable_offsets(consumer, consumer.assignment()):
        consumer.seek(tp)


def copy(bootstrap, source, target, group, transactional_id, size, flavour="eager"):
    producer = Producer({"bootstrap.servers": bootstrap, "transactional.id": transactional_id,
                         "transaction.timeout.ms": os.environ.get("E2E_TRANSACTION_MS", 60000),
                         "client.id": os.environ.get("E2E_CLIENT_ID", "rdkafka")})
    consumer = Consumer(member(bootstrap, group, flavour))
    leave = threading.Event()
    threading.Thread(target=lambda: (sys.stdin.readline(), leave.set()), daemon=True).start()
    producer.init_transactions()
    records = []

    def forget(_, revoked):  # their next owner reads them again
        records[:] = [r for r in records if r.partition() not in {tp.partition for tp in revoked}]

    # If the assignment changes while librdkafka 2.16 retries UNSTABLE_OFFSET_COMMIT, it applies auto.offset.reset
    # (rd_kafka_assignment_apply_offsets), with or without a sidecar. Assigning explicit offsets avoids that.
    def resume(_, assigned):
        assign = consumer.assign if flavour == "eager" else consumer.incremental_assign
        assign(stable_offsets(consumer, assigned))

    consumer.subscribe([source], on_assign=resume, on_revoke=forget)
    while not leave.is_set():
        records.clear()
        while len(records) < int(size) and (r := consumer.poll(0.02 if records else 0.1)) is not None:
            if r.error() and r.error().code() == KafkaError._FATAL:
                raise KafkaException(r.error())
            if not r.error():
                records.append(r)
        if not records:
            continue
        try:
            transact(consumer, producer, records, target)
            say("copied %d" % len(records))
        except KafkaException as e:
            if not e.args[0].txn_requires_abort():
                raise
            producer.abort_transaction()
            say("aborted %s" % e)
            rewind(consumer)
    consumer.close()
    say("left")


def hang(bootstrap, source, group):
    consumer = Consumer({
        "bootstrap.servers": bootstrap, "group.id": group, "client.id": "hangs", "auto.offset.reset": "earliest",
        "session.timeout.ms": 6000, "heartbeat.interval.ms": 500, "max.poll.interval.ms": 15000})
    consumer.subscribe([source])
    while not consumer.consume(5, timeout=1):
        pass
    say("hangs")
    sys.stdin.readline()


if __name__ == "__main__":
    try:
        {"consume": consume, "copy": copy, "hang": hang}[sys.argv[1]](*sys.argv[2:])
    except KafkaException as e:
        say("fatal %s" % e)
        sys.exit(1)
