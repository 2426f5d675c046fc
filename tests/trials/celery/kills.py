"""`make trial NAME=celery`: Celery's tasks while its workers and the servers are killed.

    python -m tests.trials.celery.kills [--tasks 20000] [--etas 100000]

Tasks with `acks_late`, a third of them with ETAs, are sent while workers and brokers are killed with -9, and
once all servers together. None may be lost or early, and Flower must show them in Chromium. Then a worker is
measured while tasks with distant ETAs pile up, and a rate is set for all workers together.
"""

import argparse
import asyncio
import itertools
import logging
import random
import re
import sys
import tempfile
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from pathlib import Path

from kombu.exceptions import OperationalError

from streamkeep import Admin
from tests.support import browser, celery_peers
from tests.support.celery_workers import Shop, kill, stop, url_of
from tests.support.ports import HOST, reserve_port
from tests.support.processes.cluster import Cluster
from tests.support.waiting import eventually
from tests.support.web_services import until

QUEUE = "celery.celery"
WORKERS = 2
SENDERS = 8
TASKS_PER_S = 200
MAX_ETA_S = 30
KILL_EVERY_S = 7
MAX_GROWTH_MIB = 10
RATE, RATED_TASKS = 20, 100
PATIENCE_S = 600
FAULTS = ("worker", "broker", "worker", "broker", "worker", "cluster")

rng = random.Random(1)


def now():
    return datetime.now(UTC)


def check(is_right, text):
    print("ok  " if is_right else "FAIL", text, flush=True)
    return is_right


def in_threads(function, count):
    with ThreadPoolExecutor(SENDERS) as pool:
        return list(pool.map(function, range(count)))


def send_steadily(shop, count):
    """Return the ETA of each task, or None. A caller that gets an error sends its task again."""
    began = now()

    def send(number):
        time.sleep(max(0, number / TASKS_PER_S - (now() - began).total_seconds()))
        eta = now() + timedelta(seconds=rng.uniform(1, MAX_ETA_S)) if number % 3 == 0 else None
        while True:
            try:
                shop.send("mark", number, 0.005, eta=eta, task_id=f"task-{number}")
            except OperationalError as error:
                print(f"task {number} is sent again: {error}")
            else:
                return eta

    return in_threads(send, count)


class Faults:
    """Kills and replaces workers and servers."""

    def __init__(self, cluster, shop):
        self.cluster, self.shop, self.counts = cluster, shop, Counter()
        self._numbers = itertools.count()
        self._brokers = itertools.cycle(cluster.brokers.values())
        self.workers = [self._start_worker() for _ in range(WORKERS)]

    def _start_worker(self):
        return self.shop.worker(
            f"worker-{next(self._numbers)}", "--task-events", "-lWARNING", is_awaited=False
        )

    async def strike(self, kind):
        self.counts[kind] += 1
        if kind == "worker":
            kill(self.workers.pop(0))
            self.workers.append(self._start_worker())
            return
        servers = self.cluster.servers if kind == "cluster" else [next(self._brokers)]
        await asyncio.gather(*(each.kill() for each in servers))
        await asyncio.sleep(4)
        await asyncio.gather(*(self.cluster.start(each) for each in servers))


async def until_finished(admin, waiting=0):
    async def is_finished():
        sides = await admin.list_topics(pattern=re.escape(QUEUE) + r"--eta-\w+")
        infos = [await admin.describe_queue(each) for each in (QUEUE, *(side.name for side in sides))]
        assert not any(each.backlog or each.leased or each.is_incomplete for each in infos), infos
        assert sum(each.waiting for each in infos) == waiting, infos
        return infos[0]

    return await eventually(is_finished, PATIENCE_S)


async def run_under_faults(faults, admin, count):
    shop = faults.shop
    sending = asyncio.create_task(asyncio.to_thread(send_steadily, shop, count))
    for kind in itertools.cycle(FAULTS):
        await asyncio.sleep(KILL_EVERY_S)
        await faults.strike(kind)
        if kind == FAULTS[-1] and sending.done():
            break
    etas = await sending
    info = await until_finished(admin)
    rows = [(int(text), time_s) for text, time_s in shop.rows()]
    lost = set(range(count)) - {number for number, _ in rows}
    early = [number for number, time_s in rows if etas[number] and time_s < etas[number].timestamp()]
    print(f"killed: {dict(faults.counts)}; {len(rows) - count + len(lost)} runs were repetitions")
    return [
        check(not lost and not info.dead, f"of {count} tasks, {len(lost)} are lost and {info.dead} dead"),
        check(not early, f"of {sum(map(bool, etas))} with ETAs, {len(early)} ran early"),
        check(all(each.poll() is None for each in faults.workers), "the workers have outlived the cluster"),
    ]


def look_at_flower(port, count, folder):
    """A killed worker takes its last events with it, so Flower may not know every task."""
    with browser.chromium() as chromium:
        page = chromium.new_page()
        page.goto(f"http://{HOST}:{port}/workers")
        page.get_by_text("Online").first.wait_for()
        page.goto(f"http://{HOST}:{port}/tasks")
        page.locator("#tasks-table a[href*='task-']").first.click()
        page.get_by_text("SUCCESS").first.wait_for()
        page.goto(f"http://{HOST}:{port}/tasks")
        page.locator("#tasks-table a[href*='task-']").first.wait_for()
        page.screenshot(path=folder / "flower.png")
        summary = page.locator("#tasks-table_info").inner_text()
    shown = int(re.search(r"of ([\d,]+)", summary)[1].replace(",", ""))
    return check(shown >= 0.95 * count, f"Flower's page says {summary!r}")


async def measure_waiting(shop, admin, count):
    worker = await asyncio.to_thread(shop.worker, "measured")

    def memory_mib():
        """Return the peak size of the main process, in which Celery keeps the ETAs of other brokers."""
        return int(re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{worker.pid}/status").read_text())[1]) / 1024

    shop.send("mark", "warm", countdown=0.1)
    await asyncio.to_thread(shop.wait_for, "warm")
    await asyncio.to_thread(Path(f"/proc/{worker.pid}/clear_refs").write_text, "5")  # This resets the peak.
    before_mib = memory_mib()

    def send(number):
        shop.send("mark", f"distant-{number}", countdown=rng.uniform(3_600, 30 * 86_400))

    await asyncio.to_thread(in_threads, send, count)
    await until_finished(admin, waiting=count)
    growth_mib = memory_mib() - before_mib
    return check(growth_mib < MAX_GROWTH_MIB, f"{count} waiting ETAs add {growth_mib:.1f} MiB to a worker")


async def measure_rate(shop, admin):
    await asyncio.to_thread(shop.worker, "second")
    await admin.set_queue_rate(QUEUE, f"{RATE}/s")
    names = [f"rated-{number}" for number in range(RATED_TASKS)]
    for name in names:
        shop.send("mark", name)
    await asyncio.to_thread(shop.wait_for, *names)
    times_s = [time_s for text, time_s in shop.rows() if text in names]
    rate = (len(times_s) - 1) / (max(times_s) - min(times_s))
    return check(rate < 1.2 * RATE, f"at a limit of {RATE}/s, two workers together ran {rate:.1f} a second")


async def run(folder, options):
    async with Cluster(folder, coordinators=3, brokers=3) as cluster, Admin(cluster.bootstrap) as admin:
        with Shop(folder, url_of(cluster)) as shop:
            port = reserve_port()
            flower = shop.start(
                "flower", "flower", f"--address={HOST}", f"--port={port}", f"--max_tasks={options.tasks}"
            )
            await asyncio.to_thread(until, lambda: celery_peers.is_listening(port))
            shop.app.finalize()  # before several threads use it
            faults = Faults(cluster, shop)
            results = await run_under_faults(faults, admin, options.tasks)
            results.append(await asyncio.to_thread(look_at_flower, port, options.tasks, folder))
            kill(flower)
            for worker in faults.workers:
                await asyncio.to_thread(stop, worker)
            results.append(await measure_waiting(shop, admin, options.etas))
            results.append(await measure_rate(shop, admin))
    return all(results)


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--tasks", type=int, default=20_000)
    parser.add_argument("--etas", type=int, default=100_000)
    options = parser.parse_args()
    if browser.find_chromium() is None:
        raise SystemExit(browser.MISSING)
    celery_peers.install()
    logging.getLogger("streamkeep").setLevel(logging.ERROR)
    folder = Path(tempfile.mkdtemp(prefix="celery-kills-"))
    print(f"the logs and a picture of Flower are in {folder}", flush=True)
    is_right = asyncio.run(run(folder, options))
    print("PASSED" if is_right else "FAILED")
    return 0 if is_right else 1


if __name__ == "__main__":
    sys.exit(main())
