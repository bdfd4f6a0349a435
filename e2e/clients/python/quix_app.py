"""The subcommand "serve" for Quix Streams, with state. See e2e/doc.go."""

import os
import sys
import time

from quixstreams import Application, State, message_context


def count(value: bytes, state: State) -> None:
    record = message_context()
    print("read", time.time_ns() // 1000, record.partition, record.offset, flush=True)
    state.set("count", state.get("count", 0) + 1)
    if value == b"backlog":
        time.sleep(0.05)


def serve(bootstrap: str, topic: str, group: str) -> None:
    app = Application(
        broker_address=bootstrap, consumer_group=group, auto_offset_reset="earliest",
        state_dir=os.environ["E2E_STATE_DIR"], loglevel="WARNING")
    app.dataframe(app.topic(topic, value_deserializer="bytes")).update(count, stateful=True)
    app.run()


if __name__ == "__main__":
    serve(*sys.argv[2:5])
