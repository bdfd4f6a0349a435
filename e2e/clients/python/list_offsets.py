"""Lists a group's offsets with librdkafka's admin client, and prints how many there are or the name of the error.

Usage: list_offsets.py BOOTSTRAP GROUP
"""

import sys

from confluent_kafka import ConsumerGroupTopicPartitions, KafkaException
from confluent_kafka.admin import AdminClient


def main(bootstrap: str, group: str) -> None:
    admin = AdminClient({"bootstrap.servers": bootstrap})
    listed = admin.list_consumer_group_offsets([ConsumerGroupTopicPartitions(group)], request_timeout=30)
    try:
        print(len(listed[group].result().topic_partitions))
    except KafkaException as e:
        print(e.args[0].name())


if __name__ == "__main__":
    main(sys.argv[1], sys.argv[2])
