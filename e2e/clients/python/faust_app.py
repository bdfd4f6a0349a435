"""The subcommand "serve" for Faust. With the mode "table", it counts the records in one. See e2e/doc.go."""

import asyncio
import os
import sys
import time
from collections import Counter

import faust


def serve(bootstrap: str, topic: str, group: str, mode: str) -> None:
    app = faust.App(
        group, broker="kafka://" + bootstrap, datadir=os.environ["E2E_STATE_DIR"], web_enabled=False, topic_partitions=4)
    counts = app.Table("counts", default=int) if mode == "table" else Counter()

    @app.agent(app.topic(topic, value_serializer="raw"))
    async def count(stream: faust.Stream) -> None:
        async for event in stream.events():
            record = event.message
            print("read", time.time_ns() // 1000, record.partition, record.offset, flush=True)
            counts[str(record.partition)] += 1
            if event.value == b"backlog":
                await asyncio.sleep(0.05)

    worker = faust.Worker(app, loglevel="WARNING", redirect_stdouts=False, quiet=True)
    worker.spinner = None  # its control characters would precede the first line
    worker.execute_from_commandline()


if __name__ == "__main__":
    serve(*sys.argv[2:6])
