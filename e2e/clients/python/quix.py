"""The driver for Quix Streams, with exactly-once processing. See e2e/doc.go for the line protocol."""

import sys
import tempfile
import threading

from quixstreams import Application
from quixstreams.internal_producer import InternalProducer


def say(line):
    sys.stdout.write(line + "\n")
    sys.stdout.flush()


def report_commits(pending):
    """Prints a line after each transaction. Quix Streams has no callback for that, so this wraps its producer."""
    commit = InternalProducer.commit_transaction

    def commit_and_report(*args, **kwargs):
        commit(*args, **kwargs)
        say("copied %d" % len(pending))
        pending.clear()

    InternalProducer.commit_transaction = commit_and_report


def copy(bootstrap, source, target, group, transactional_id, size):
    pending = []
    report_commits(pending)
    with tempfile.TemporaryDirectory() as state_dir:
        app = Application(
            broker_address=bootstrap, consumer_group=group, processing_guarantee="exactly-once",
            auto_offset_reset="earliest", commit_every=int(size), commit_interval=0.5, consumer_poll_timeout=0.1,
            consumer_extra_config={"session.timeout.ms": 6000, "heartbeat.interval.ms": 500},
            producer_extra_config={"transactional.id": transactional_id},
            auto_create_topics=False, state_dir=state_dir, loglevel="WARNING")
        records = app.dataframe(app.topic(source, value_deserializer="bytes"))
        records.update(pending.append).to_topic(app.topic(target, value_serializer="bytes"))
        threading.Thread(target=lambda: (sys.stdin.readline(), app.stop()), daemon=True).start()
        app.run()
    say("left")


if __name__ == "__main__":
    try:
        {"copy": copy}[sys.argv[1]](*sys.argv[2:])
    except Exception as e:  # Quix Streams stops at any failed transaction
        say("fatal %r" % e)
        raise
