"""A share consumer of librdkafka: `worker.py BOOTSTRAP GROUP HISTORY TOPIC...`.

A record's value is its number and `accept`, `reject`, `release` (always), or `retry` (release the first
delivery). Before it acknowledges a poll, the worker appends a line for each record to the file HISTORY:
`OUTCOME TOPIC PARTITION OFFSET DELIVERY_COUNT NUMBER`. Afterwards it appends `confirmed TOPIC PARTITION` for
each partition whose commit has succeeded, and `committed`.
"""

import sys
import time
from pathlib import Path

from confluent_kafka import AcknowledgeType, ShareConsumer

MAX_RECORDS = 200
WORK_S = 0.04


def handle(consumer, records, history):
    for record in records:
        assert record.error() is None, record.error()
        number, outcome = record.value().decode().split()
        if outcome == "retry":
            outcome = "release" if record.delivery_count() == 1 else "accept"
        place = f"{record.topic()} {record.partition()} {record.offset()}"
        history.write(f"{outcome} {place} {record.delivery_count()} {number}\n")
        consumer.acknowledge(record, AcknowledgeType[outcome.upper()])
    history.flush()
    time.sleep(WORK_S)
    for partition, error in consumer.commit_sync().items():
        if error is None:
            print("confirmed", partition.topic, partition.partition, file=history)
    print("committed", file=history, flush=True)


def main(bootstrap, group, path, *topics):
    settings = {"bootstrap.servers": bootstrap, "group.id": group, "max.poll.records": MAX_RECORDS}
    settings["share.acknowledgement.mode"] = "explicit"
    with ShareConsumer(settings) as consumer, Path(path).open("a") as history:
        consumer.subscribe(list(topics))
        while True:
            if records := consumer.poll(1):
                handle(consumer, records, history)


if __name__ == "__main__":
    main(*sys.argv[1:])
