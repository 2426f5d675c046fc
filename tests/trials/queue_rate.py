"""`make trial NAME=queue-rate`: a queue's rate, judged by an HTTP server that counts its workers' calls.

    python -m tests.trials.queue_rate [released]

Five workers call the server for each job. Reminders for tomorrow wait among reminders that come due during
the trial. The server answers 429 to a call beyond the documented burst, and to every call during an outage.
With `released`, the workers run the last release's SDK, which cannot pause a queue.
"""

import asyncio
import os
import signal
import sys
from collections import Counter
from contextlib import asynccontextmanager
from datetime import timedelta

from streamkeep import Admin, Producer
from streamkeep_common.topics import OFFSETS_TOPIC, partition_of_group
from tests.support.processes.cluster import Cluster
from tests.support.rates import largest_burst
from tests.support.release import PACKAGES, RELEASE, unpack_packages
from tests.trials.mirroring.regions import run_trial

NAME = "reminders"
WORKERS, CONCURRENCY = 5, 4
REMINDERS, RATE = 4_000, 50
BURST = 1 + RATE // 10
HOST_BURST = 2 * BURST
"""The documented burst after a host has stalled or changed."""
STALL_BURST = HOST_BURST + WORKERS * CONCURRENCY
OUTAGE_S, RETRY_AFTER_S = 5, 2
PATIENCE_S = 240

WORKER = """
import logging, sys
from contextlib import closing
from http.client import HTTPConnection
from streamkeep import blocking

bootstrap, name, port, concurrency = sys.argv[1:]
logging.disable(logging.WARNING)

def call(job):
    with closing(HTTPConnection("127.0.0.1", int(port))) as partner:
        partner.request("POST", "/" + job.value.decode())
        if (response := partner.getresponse()).status == 429:
            raise blocking.PauseQueue("429", after_ms=1000 * int(response.headers["Retry-After"]))

sdk = "current" if hasattr(blocking, "PauseQueue") else "released"
with blocking.QueueConsumer(bootstrap, name, queue=name, max_failures=1, client_id=sdk) as queue:
    queue.run(call, concurrency=int(concurrency))
"""


class Partner:
    """An HTTP server with a leaky bucket of its own."""

    def __init__(self):
        self.times_s, self.accepted, self.refused, self.is_down = [], Counter(), 0, False
        self._level = 0

    async def serve(self, reader, writer):
        path, now_s = (await reader.readuntil(b"\r\n\r\n")).split()[1], asyncio.get_running_loop().time()
        self._level = 1 + (max(0, self._level - RATE * (now_s - self.times_s[-1])) if self.times_s else 0)
        self.times_s.append(now_s)
        if self.is_down or self._level > STALL_BURST:
            self.refused += 1
            writer.write(b"HTTP/1.0 429 Too Many Requests\r\nRetry-After: %d\r\n\r\n" % RETRY_AFTER_S)
        else:
            self.accepted[path[1:]] += 1
            writer.write(b"HTTP/1.0 204 No Content\r\n\r\n")
        writer.close()

    async def next_calls(self, count):
        """Wait for this many more calls, or for the last job, and return their times."""
        first = len(self.times_s)
        while len(self.times_s) < first + count and len(self.accepted) < REMINDERS:
            await asyncio.sleep(0.1)
        return self.times_s[first:]

    def judge(self, checks, first, allowed, when):
        burst = largest_burst(self.times_s[first:], RATE)
        checks.expect(
            burst <= allowed and not self.refused,
            f"{when}: the largest burst was {burst:.1f} of {allowed} allowed; {self.refused} calls refused",
        )


@asynccontextmanager
async def working(cluster, port, sdk):
    variables = dict(os.environ)
    if sdk == "released":
        source = unpack_packages(RELEASE, cluster.folder / "release")
        variables["PYTHONPATH"] = os.pathsep.join(str(source / each) for each in PACKAGES)
    command = sys.executable, "-c", WORKER, cluster.bootstrap, NAME, str(port), str(CONCURRENCY)
    workers = [await asyncio.create_subprocess_exec(*command, env=variables) for _ in range(WORKERS)]
    try:
        yield workers
    finally:
        for each in workers:
            each.kill()
        await asyncio.gather(*(each.wait() for each in workers))


async def described(admin, condition):
    while not condition(info := await admin.describe_queue(NAME)):
        await asyncio.sleep(0.2)
    return info


async def send_reminders(bootstrap):
    values = [each for number in range(REMINDERS) for each in (b"tomorrow", b"%d" % number)]
    due = [timedelta(days=1), timedelta(seconds=3)] * REMINDERS
    async with Producer(bootstrap) as producer:
        await (await producer.send_many(NAME, values, keys=values, due=due))


async def without_faults(checks, partner):
    times_s = await partner.next_calls(20 * RATE)
    share = (len(times_s) - BURST) / (times_s[-1] - times_s[0]) / RATE
    checks.note(f"without faults: {share:.1%} of {RATE}/s{'' if share >= 0.95 else ', which MISSES 95%'}")
    partner.judge(checks, 0, HOST_BURST, "without faults")  # A busy machine stalls the host too.


async def with_faults(checks, partner, cluster, admin, workers):
    first = len(partner.times_s)
    for _ in range(3):
        partition = (await admin.describe_topic(OFFSETS_TOPIC)).partitions[partition_of_group(NAME)]
        await (host := cluster.brokers[partition.leader]).kill()
        await partner.next_calls(3 * RATE)
        await cluster.start(host)
        await admin.wait_until_in_sync(OFFSETS_TOPIC, NAME, timeout_ms=PATIENCE_S * 1_000)
    partner.judge(checks, first, HOST_BURST, "three kills of the host")
    first = len(partner.times_s)
    for each in (signal.SIGSTOP, signal.SIGCONT):
        for worker in workers:
            worker.send_signal(each)
        await asyncio.sleep(3)
    partner.judge(checks, first, STALL_BURST, "all workers stopped for 3 s")


async def with_an_outage(checks, partner):
    partner.is_down = True
    await asyncio.sleep(OUTAGE_S)
    partner.is_down = False
    allowed = (1 + OUTAGE_S // RETRY_AFTER_S) * HOST_BURST
    checks.expect(
        0 < partner.refused <= allowed, f"an outage of {OUTAGE_S} s: {partner.refused} calls refused"
    )


async def trial(folder, checks, sdk):
    partner = Partner()
    async with (
        Cluster(folder, brokers=3) as cluster,
        Admin(cluster.bootstrap) as admin,
        await asyncio.start_server(partner.serve, "127.0.0.1", 0) as server,
        asyncio.timeout(PATIENCE_S),
    ):
        await admin.create_topic(NAME, partitions=3)
        await admin.create_queue(NAME, NAME, rate=f"{RATE}/s")
        async with working(cluster, server.sockets[0].getsockname()[1], sdk) as workers:
            info = await described(admin, lambda info: len(info.members) == WORKERS)
            checks.expect({each.client_id for each in info.members} == {sdk}, f"workers of the {sdk} SDK")
            await send_reminders(cluster.bootstrap)
            await without_faults(checks, partner)
            await with_faults(checks, partner, cluster, admin, workers)
            if sdk == "current":
                await with_an_outage(checks, partner)
            info = await described(admin, lambda info: info.acknowledged + info.dead >= REMINDERS)
    checks.expect(
        partner.accepted == Counter(b"%d" % each for each in range(REMINDERS)) and not info.dead,
        f"{partner.accepted.total():,} calls accepted for {REMINDERS:,} due reminders; {info.dead} failed, "
        f"and {info.waiting:,} wait for tomorrow",
    )


if __name__ == "__main__":
    if sys.argv[1:] not in ([], ["released"]):
        sys.exit(__doc__)
    run_trial(trial, "released" if sys.argv[1:] else "current")
