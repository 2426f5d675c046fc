"""The consumer of group.yaml. After SIGTERM it finishes and commits its records, and leaves the group."""

import os
import signal
import threading

from streamkeep.blocking import Consumer
from streamkeep.errors import TimedOutError

stopping = threading.Event()
signal.signal(signal.SIGTERM, lambda *_: stopping.set())

with Consumer(os.environ["BOOTSTRAP"], group="audit", idle_timeout_ms=1_000) as consumer:
    consumer.subscribe("orders")
    while not stopping.is_set():
        try:
            batches = consumer.next_batches(max_records=100)  # There are none after an idle second.
        except TimedOutError as error:  # A partition is unreachable, which a restart would not change.
            print(error, flush=True)
            continue
        for batch in batches:
            for record in batch.records():
                print("audited", record.partition, record.offset, flush=True)  # Your work goes here.
        consumer.commit()
