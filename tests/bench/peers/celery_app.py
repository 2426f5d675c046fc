"""A Celery application with an empty task. Run as a program, it publishes the given number of them.

Like Streamkeep's worker, it acknowledges a job after the handler, from a queue with three replicas. It stores
no results, and prefetches far more than by default, which makes it faster.
"""

import os
import sys

from celery import Celery

app = Celery("bench", broker=os.environ["BENCH_BROKER"])
app.conf.update(
    task_default_queue=os.environ["BENCH_QUEUE"],
    task_default_queue_type="quorum",
    task_acks_late=True,
    task_ignore_result=True,
    worker_prefetch_multiplier=100,
    worker_enable_remote_control=False,
)


@app.task(name="nothing")
def nothing(_value):
    pass


if __name__ == "__main__":
    with app.producer_or_acquire() as producer:
        for _ in range(int(sys.argv[1])):
            nothing.apply_async(["x" * 100], producer=producer)
        producer.channel.queue_declare(
            os.environ["BENCH_QUEUE"], passive=True
        )  # The answer follows the jobs.
