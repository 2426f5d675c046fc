"""librdkafka's share consumers, which acknowledge implicitly.

The line `BOOTSTRAP GROUP TOPIC MAX_RECORDS PAUSE_MS` starts one, which prints `GROUP RECORDS NANOSECONDS`
and pauses after each poll with records. `stop` closes them all, and is answered with `stopped`.
"""

import os
import sys
import threading
import time
import traceback

from confluent_kafka import ShareConsumer

stopping = threading.Event()


def consume(bootstrap, group, topic, max_records, pause_ms):
    settings = {"bootstrap.servers": bootstrap, "group.id": group, "max.poll.records": max_records}
    with ShareConsumer(settings) as consumer:
        consumer.subscribe([topic])
        while not stopping.is_set():
            if count := len(consumer.poll(0.1)):
                os.write(sys.stdout.fileno(), f"{group} {count} {time.perf_counter_ns()}\n".encode())
                time.sleep(int(pause_ms) / 1_000)
        consumer.commit_sync()  # Closing would release the last poll's records to the other consumers.


def fail(failure):
    traceback.print_exception(failure.exc_value)
    os._exit(1)


def main():
    threading.excepthook, threads = fail, []
    for line in sys.stdin:
        if line == "stop\n":
            stopping.set()
            while threads:
                threads.pop().join()
            stopping.clear()
            print("stopped", flush=True)
        else:
            threads.append(threading.Thread(target=consume, args=line.split(), daemon=True))
            threads[-1].start()


if __name__ == "__main__":
    main()
