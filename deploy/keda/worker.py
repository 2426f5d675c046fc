"""The worker of queue.yaml. After SIGTERM it takes no more jobs, and finishes those that are running."""

import os
import time

from streamkeep.blocking import Job, QueueConsumer


def bill(job: Job[bytes, bytes]) -> None:
    time.sleep(float(job.value or 0))  # Your work goes here.
    print("billed", job.partition, job.offset, flush=True)


bootstrap = os.environ["BOOTSTRAP"]
with QueueConsumer(bootstrap, "invoices", queue="billing") as queue:
    queue.run(bill, concurrency=8)
