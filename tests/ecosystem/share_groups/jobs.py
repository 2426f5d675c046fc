"""librdkafka's share consumers of one topic: `jobs.py BOOTSTRAP GROUP MAX_RECORDS POLLS WAIT_MS JOB_MS...`.

The topic has the group's name. Each JOB_MS starts a worker that needs this long for a record, and whose polls
wait for WAIT_MS. After POLLS polls with records, a worker closes its consumer and opens another. It prints
`ready` once it has had time to join, and `job VALUE TIME_MS`.
"""

import math
import sys
import threading
import time

from confluent_kafka import ShareConsumer

from streamkeep_common.seams.real.clock import RealClock

JOINING_S = 5


def say(line):
    sys.stdout.write(f"{line}\n")
    sys.stdout.flush()


def work(settings, topic, polls, wait_ms, job_ms):
    with ShareConsumer(settings) as consumer:
        consumer.subscribe([topic])
        ready_s = RealClock().monotonic() + JOINING_S
        while polls:
            records = consumer.poll(wait_ms / 1_000)
            if RealClock().monotonic() > ready_s:
                say("ready")
                ready_s = math.inf
            for record in records:
                time.sleep(job_ms / 1_000)
                say(f"job {record.value().decode()} {time.time_ns() // 1_000_000}")
            if records:
                consumer.commit_sync()
                polls -= 1


def main(bootstrap, group, max_records, polls, wait_ms, *jobs_ms):
    settings = {"bootstrap.servers": bootstrap, "group.id": group, "max.poll.records": max_records}

    def work_forever(job_ms):
        while True:
            work(settings | {"log_level": 0}, group, int(polls), int(wait_ms), int(job_ms))

    threads = [threading.Thread(target=work_forever, args=[each]) for each in jobs_ms]
    for each in threads:
        each.start()
    for each in threads:
        each.join()


if __name__ == "__main__":
    main(*sys.argv[1:])
