"""`make trial NAME=celery-differential`: generated Celery programs, on Redis and on Streamkeep.

    python -m tests.trials.celery.differential [--from 0] [--seeds 200]

A seed gives a program with routes, priorities, ETAs, retries, revocations, chains and chords, and the pool,
settings and deployment of its workers. Programs with the same workers run together, as a batch. Each task
must run as often as on Redis, and in the same order where Celery defines one. A difference is excused only
if Streamkeep does what the program says, while Redis loses or repeats a task, or forgets a revocation.
"""

import argparse
import logging
import shutil
import sys
import tempfile
import time
from collections import Counter, defaultdict
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from datetime import UTC, datetime, timedelta
from pathlib import Path

import celery

from streamkeep.testing import Cluster
from tests.support import celery_peers
from tests.support.celery_shop import ODD_NAME
from tests.support.celery_workers import Shop, kill, stop, url_of
from tests.support.ports import HOST
from tests.support.web_services import until
from tests.trials.celery import steps
from tests.trials.celery.programs import (
    LONGEST_COUNTDOWN_S,
    POOLS,
    QUEUES,
    SEEDS_IN_A_BLOCK,
    Chain,
    Chord,
    Program,
    Promises,
    Setup,
    steps_in,
)

PATIENCE_S = 20
"""Once nothing has run for this long, the missing tasks count as lost."""
POLL_S = 0.1
STORING_S = 1.0
"""How long a worker gets to store the outcomes of finished tasks before it is killed."""
MAX_SHARE_LOST_ON_REDIS = 0.1
"""If Redis loses more, it judges too little, and the trial itself is probably wrong."""
ROUTE_OPTIONS = {
    "queue": {"queue": ODD_NAME},
    "direct": {"exchange": "celery", "routing_key": "odd"},
    # The key is the binding's own, because Redis's transport takes an undeclared exchange for a direct one.
    "topic": {"queue": "videos"},
}


def signature(app, call):
    match call:
        case Chain(parts):
            return celery.chain(*(signature(app, each) for each in parts), app=app)
        case Chord(header, body):
            return celery.chord([signature(app, each) for each in header], signature(app, body), app=app)
    task = app.tasks["routed_step" if call.route == "task_routes" else "step"]
    options = {"priority": call.priority, "countdown": call.countdown_s, **ROUTE_OPTIONS.get(call.route, {})}
    if call.fate == "expired":
        options["expires"] = datetime.now(UTC) - timedelta(seconds=1)
    behaviour = {"retries": call.retries, "retry_after_s": call.retry_after_s, "takes_s": call.takes_s}
    given = {name: value for name, value in options.items() if value is not None}
    return task.si(call.name, fails=call.fate == "fails", **behaviour).set(task_id=call.name, **given)


class Side:
    """One batch on one broker."""

    def __init__(self, shop, setup):
        self.shop, self.setup, self.app = shop, setup, shop.app
        self._workers = 0

    def run(self, programs, promises):
        """Return the tasks' notes, in their order."""
        self.app.set_current()
        backlog = [call for each in programs for call in each.backlog]
        later = [call for each in programs for call in each.later]
        self._declare_queues()
        self._send(backlog)
        self._revoke(backlog)
        worker = self._start_worker()
        self._wait_for_commands()  # On Redis, a worker with gevent misses the first ones.
        self._revoke(later)  # Whether a revocation overtakes a task that is on its way is a matter of luck.
        self._wait_for_commands()
        worker = getattr(self, f"_deploy_{self.setup.deployment}")(worker, later)
        self._wait_for(promises.runs)
        self._drain()
        stop(worker)
        # Each result would otherwise unsubscribe when it is finalized, which may be after Redis has stopped.
        self.app.backend.result_consumer.subscribed_to.clear()
        return [each for each in self.shop.notes() if "#" in each]

    def _declare_queues(self):
        with self.app.connection_for_write() as connection:
            for queue in QUEUES:
                self.app.amqp.queues[queue](connection.default_channel).declare()

    def _send(self, calls):
        for call in calls:
            signature(self.app, call).apply_async()

    def _revoke(self, calls):
        if ids := [step.name for call in calls for step in steps_in(call) if step.fate == "revoked"]:
            self.app.control.revoke(ids)

    def _start_worker(self):
        self._workers += 1
        options = [f"--pool={self.setup.pool}", f"-c{self.setup.slots}", "--without-gossip"]
        return self.shop.worker(f"worker-{self._workers}", *options)

    def _wait_for_commands(self):
        until(lambda: self.app.control.ping(timeout=2, limit=1))

    def _deploy_none(self, worker, calls):
        self._send(calls)
        return worker

    def _deploy_rolling(self, old, calls):
        new = self._start_worker()
        self._send(calls)
        stop(old)
        return new

    def _deploy_restart(self, old, calls):
        self._send(calls)
        stop(old)
        return self._start_worker()

    def _deploy_kill(self, old, calls):
        """Other tasks fill all slots, so that none of the programs' is cut off, which would repeat it."""
        gate, names = self.shop.folder / "gate", [f"gate-{number}" for number in range(self.setup.slots)]
        for name in names:
            self.shop.send("hold", name, str(gate))
        self.shop.wait_for(*(f"{name}-began" for name in names))
        self._send(calls)
        time.sleep(STORING_S)
        kill(old)
        gate.touch()
        if self.app.conf.broker_url.startswith("redis"):
            self._pass_the_visibility_timeout()
        return self._start_worker()

    def _pass_the_visibility_timeout(self):
        """Redis would keep the killed worker's tasks for an hour."""
        options = {
            "visibility_timeout": 0,
            "unacked_mutex_key": "of-the-trial",
            "unacked_restore_throttle": 1,
        }
        with self.app.connection_for_write(transport_options=options) as connection:
            connection.default_channel.qos.restore_visible(num=10_000, interval=1)

    def _wait_for(self, runs):
        notes, quiet_s = [], 0
        while not runs <= {each.split()[0] for each in notes} and quiet_s < PATIENCE_S:
            time.sleep(POLL_S)
            earlier, notes = notes, self.shop.notes()
            quiet_s = quiet_s + POLL_S if notes == earlier else 0

    def _drain(self):
        """Let whatever should not run have its turn: these tasks come after all others."""
        for number, queue in enumerate(QUEUES):
            self.shop.send("mark", f"end-{number}", queue=queue, priority=9, countdown=LONGEST_COUNTDOWN_S)
        until(lambda: sum(each.startswith("end-") for each in self.shop.notes()) >= len(QUEUES))


def is_before(first, second, runs):
    return first in runs and second in runs and runs.index(first) < runs.index(second)


def compare(promises, on_redis, here):
    """Return the differences, and the numbers of those that are excused."""
    differences = [f"{each.split()[0]} ran before its ETA" for each in here if each.endswith(steps.EARLY)]
    on_redis, here = ([each.split()[0] for each in notes] for notes in (on_redis, here))
    theirs, ours, excused = Counter(on_redis), Counter(here), Counter()
    for run in sorted({*promises.runs, *theirs, *ours}):
        promised = int(run in promises.runs)
        if ours[run] != promised:
            differences.append(f"{run} ran {ours[run]} times, on Redis {theirs[run]}; promised: {promised}")
        elif theirs[run] != promised:
            excused["revoked but run" if not promised else "repeated" if theirs[run] else "lost"] += 1
    for first, second in sorted(promises.pairs):
        if is_before(second, first, here) and is_before(first, second, on_redis):
            differences.append(f"{second} ran before {first}, unlike on Redis")
    if excused["lost"] > MAX_SHARE_LOST_ON_REDIS * len(promises.runs):
        differences.append(f"Redis has lost {excused['lost']} runs, which is too many to judge by")
    return differences, excused


def run_batch(folder, seeds, cluster, redis_port):
    setup, programs = Setup.of(seeds[0]), [Program.of(seed) for seed in seeds]
    promises, name = Promises(programs, setup), f"batch{seeds[0]}"
    settings = {
        "has_routes": True,
        "imports": [steps.__name__],
        "task_routes": {"routed_step": {"queue": ODD_NAME}},
        "task_acks_late": setup.acks_late,
        "worker_prefetch_multiplier": setup.prefetch_multiplier,
        "broker_transport_options": {"queue_order_strategy": setup.queue_order},
    }
    urls = {"redis": f"redis://{HOST}:{redis_port}/0", "streamkeep": url_of(cluster, name)}
    with ExitStack() as stack:
        threads = ThreadPoolExecutor(len(urls))
        stack.callback(threads.shutdown, wait=False)  # After Ctrl-C, the workers must go at once.
        sides = []
        for database, (broker, url) in enumerate(urls.items(), 1):
            (home := folder / name / broker).mkdir(parents=True)
            backend = f"redis://{HOST}:{redis_port}/{database}"
            sides.append(
                Side(stack.enter_context(Shop(home, url, result_backend=backend, **settings)), setup)
            )
        sides[0].app.backend.client.flushall()
        notes = list(threads.map(lambda side: side.run(programs, promises), sides))
    differences, excused = compare(promises, *notes)
    sizes = f"{len(seeds)} programs, {len(promises.runs)} runs, {len(promises.pairs)} ordered pairs"
    print(f"{'FAIL' if differences else 'ok  '} {name}: {sizes}; {setup}")
    if excused:
        print(f"     on Redis: {dict(excused)}")
    for each in differences[:10]:
        print(f"     {each}")
    if differences:
        again = f"FROM={seeds[0]} SEEDS={seeds[-1] - seeds[0] + 1} POOL={setup.pool}"
        print(f"     {len(differences)} differences in all; {again} repeats the batch")
    sys.stdout.flush()
    return not differences


def batches(options):
    found = defaultdict(list)
    for seed in range(options.first, options.first + options.seeds):
        if options.pool in (None, Setup.of(seed).pool):
            found[seed // SEEDS_IN_A_BLOCK, Setup.of(seed).pool].append(seed)
    return list(found.values())


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--from", dest="first", type=int, default=0)
    parser.add_argument("--seeds", type=int, default=200)
    parser.add_argument("--pool", choices=POOLS, help="run only the programs of this pool")
    options = parser.parse_args()
    if not (chosen := batches(options)):
        parser.error("these options choose no program")
    celery_peers.install()
    sys.path.append(str(celery_peers.PACKAGES))
    for name in ("streamkeep", "celery"):
        logging.getLogger(name).setLevel(logging.ERROR)
    folder = Path(tempfile.mkdtemp(prefix="celery-differential-"))
    print(f"the logs are in {folder}, and stay there after a failure", flush=True)
    with celery_peers.redis(folder) as redis_port, Cluster(processes=True) as cluster:
        results = [run_batch(folder, seeds, cluster, redis_port) for seeds in chosen]
    if all(results):
        shutil.rmtree(folder)
    print("PASSED" if all(results) else "FAILED")
    return 0 if all(results) else 1


if __name__ == "__main__":
    sys.exit(main())
