"""The subcommand "serve" for Arroyo. See e2e/doc.go."""

import sys
import time

from arroyo.backends.kafka import KafkaConsumer, build_kafka_consumer_configuration
from arroyo.processing import StreamProcessor
from arroyo.processing.strategies import CommitOffsets, ProcessingStrategyFactory, RunTask
from arroyo.types import Topic


def process(message) -> None:
    print("read", time.time_ns() // 1000, message.value.partition.index, message.value.offset, flush=True)
    if message.payload.value == b"backlog":
        time.sleep(0.05)


class Factory(ProcessingStrategyFactory):
    def create_with_partitions(self, commit, partitions):
        return RunTask(process, CommitOffsets(commit))


def serve(bootstrap: str, topic: str, group: str) -> None:
    config = build_kafka_consumer_configuration({}, group, bootstrap_servers=bootstrap.split(","))
    StreamProcessor(KafkaConsumer(config), Topic(topic), Factory()).run()


if __name__ == "__main__":
    serve(*sys.argv[2:5])
