"""How fast one Celery worker works off a backlog on Streamkeep, on Redis and on RabbitMQ's quorum queue.

The worker has two children, and its task appends a line to a file. Streamkeep and RabbitMQ
have three nodes, and flush each task before `delay` returns. Redis is one node with its default settings.
"""

import argparse
import json
import statistics
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

from kombu import Connection

from tests.bench.drivers.cpu_use import PEER_CPU, Stopwatch
from tests.bench.peers import queue_servers
from tests.bench.tiny import started
from tests.support import celery_peers
from tests.support.celery_workers import Shop, stop, url_of
from tests.support.ports import HOST

OURS, REDIS, RABBITMQ = "Streamkeep", "Redis", "RabbitMQ quorum queue"
CASES = ((True, 4), (True, 100), (False, 4))
"""`acks_late`, and the prefetch multiplier: Celery's default, or one that hides a broker's latency."""
TIMED_CALLS = 200
SENDERS = 16
POLL_S = 0.2
QUIET = ("--without-gossip", "--without-mingle", "--without-heartbeat", "-lERROR")


def send_tasks(count):
    """Run in a process with the application's settings. Prints the median time of a lone `delay`."""
    from tests.support.celery_shop import app

    mark, times_s = app.tasks["mark"], []
    for number in range(min(count, TIMED_CALLS)):
        began_s = time.perf_counter()
        mark.delay(number)
        times_s.append(time.perf_counter() - began_s)
    with ThreadPoolExecutor(SENDERS) as pool:
        list(pool.map(mark.delay, range(len(times_s), count)))
    print(json.dumps(statistics.median(times_s)))


def wait_for_tasks(shop, worker, count):
    while shop.ledger.read_bytes().count(b"\n") < count:
        assert worker.poll() is None, shop.log("worker")
        time.sleep(POLL_S)


def one_round(name, shop, count, settings):
    """Return the tasks a second, from the end of the first task to that of the last, and a call's time."""
    shop.ledger.write_text("")
    command = [sys.executable, "-m", __spec__.name, "--send", f"--tasks={count}"]
    call_s = json.loads(subprocess.check_output(command, env=shop.environment()))
    worker = shop.worker("worker", *QUIET, is_awaited=False, **settings)
    wait_for_tasks(shop, worker, 1)
    stopwatch = Stopwatch()
    wait_for_tasks(shop, worker, count)
    PEER_CPU.add(f"the worker on {name}, with all servers", stopwatch.stop())
    stop(worker)
    rows = shop.rows()
    assert sorted(int(text) for text, _ in rows) == list(range(count)), "each task runs once"
    times_s = [time_s for _, time_s in rows]
    return (count - 1) / (max(times_s) - min(times_s)), call_s


def start_brokers(stack, folder, peers):
    """Return the application on each broker."""
    for name in (OURS, REDIS, RABBITMQ):
        (folder / name).mkdir()
    settings = {OURS: {"broker_url": url_of(stack.enter_context(started(folder / OURS, nodes=3)))}}
    if peers != "none":
        port = stack.enter_context(celery_peers.redis(folder / REDIS))
        settings[REDIS] = {"broker_url": f"redis://{HOST}:{port}"}
    if peers == "all":
        (rabbit_home := folder / "rabbitmq").mkdir()
        urls = stack.enter_context(queue_servers.rabbitmq_cluster(rabbit_home))
        for url in urls:  # A queue has replicas only on the nodes that are up when it is declared.
            with Connection(url) as connection:
                connection.ensure_connection(interval_max=1, timeout=queue_servers.START_TIMEOUT_S)
        settings[RABBITMQ] = {
            "broker_url": urls[0],
            "task_default_queue_type": "quorum",
            "broker_transport_options": {"confirm_publish": True},
        }
    return {
        name: stack.enter_context(Shop(folder / name, worker_enable_remote_control=False, **each))
        for name, each in settings.items()
    }


def compare(shops, options, acks_late, multiplier):
    print(f"task_acks_late={acks_late}, worker_prefetch_multiplier={multiplier}")
    settings = {"task_acks_late": acks_late, "worker_prefetch_multiplier": multiplier}
    rounds = [
        {name: one_round(name, shop, options.tasks, settings) for name, shop in shops.items()}
        for _ in range(options.rounds)
    ]
    medians = {}
    for name in shops:
        rates, calls_s = zip(*(each[name] for each in rounds), strict=True)
        medians[name] = statistics.median(rates)
        spread = f"({min(rates):,.0f} to {max(rates):,.0f})"
        call = f"delay() {statistics.median(calls_s) * 1_000:.2f} ms"
        print(f"  {name:<24}{medians[name]:>8,.0f} tasks/s {spread:<20}{call}", flush=True)
    for name, target in ((REDIS, 1.5 if acks_late else 1), (RABBITMQ, 1)):
        if name in medians:
            ratio = medians[OURS] / medians[name]
            print(f"  {ratio:.2f} times {name} (target: {target}, {'met' if ratio >= target else 'MISSED'})")
    PEER_CPU.report()


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--tasks", type=int, default=5_000)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--peers", choices=("all", "redis", "none"), default="all")
    parser.add_argument("--send", action="store_true", help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.send:
        send_tasks(options.tasks)
        return
    if options.peers != "none":
        celery_peers.install()
    if options.peers == "all":
        queue_servers.install_rabbitmq()
    with tempfile.TemporaryDirectory() as home, ExitStack() as stack:
        shops = start_brokers(stack, Path(home), options.peers)
        for case in CASES:
            compare(shops, options, *case)


if __name__ == "__main__":
    main()
