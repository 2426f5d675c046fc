"""How often Celery's tasks begin, and in which order, through deployments, kills, pauses and a rollback."""

import json
import os
import signal
import subprocess
import sys
import uuid
from collections import Counter

import pytest

from streamkeep.blocking import Admin, Consumer
from streamkeep.testing import Cluster
from tests.support import celery_peers, release
from tests.support.celery_workers import CELERY, Shop, kill, stop, url_of
from tests.support.web_services import until

pytestmark = pytest.mark.process

QUIET = ("--without-mingle", "--without-gossip")
POOLS = ["prefork", "threads", "gevent", "solo"]
DAY_S = 86_400


@pytest.fixture(scope="module")
def cluster():
    with Cluster(processes=True) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def admin(cluster):
    with Admin(cluster.bootstrap) as admin:
        yield admin


@pytest.fixture
def queue():
    return f"shop-{uuid.uuid4().hex[:8]}.celery"


@pytest.fixture
def shop(cluster, queue, tmp_path):
    with Shop(tmp_path, url_of(cluster, queue.removesuffix("celery")), task_acks_late=False) as shop:
        yield shop


def send_numbers(shop, count, seconds=0):
    for number in range(count):
        shop.send("mark", number, seconds)
    return [str(number) for number in range(count)]


def is_drained(admin, queue):
    info = admin.describe_queue(queue)
    return not (info.backlog or info.leased or info.waiting)


@pytest.mark.parametrize(("pool", "acks_late"), [*((each, False) for each in POOLS), ("prefork", True)])
def test_deployments_repeat_no_quick_task_lose_none_and_keep_their_order(shop, admin, queue, pool, acks_late):
    shop.settings["task_acks_late"] = acks_late
    numbers = send_numbers(shop, 600, 0.002)
    for name, count in (("first", 50), ("second", 250), ("third", 600)):
        worker = shop.worker(name, *QUIET, "-c1", "--pool", pool)
        until(lambda count=count: len(shop.notes()) >= count)
        stop(worker)
        assert "Traceback" not in shop.log(name)
    assert shop.notes() == numbers
    assert is_drained(admin, queue) and not admin.describe_queue(queue).dead


def dead_letters(cluster, admin, queue):
    """Return the first argument of each dead letter's task."""
    if not admin.describe_queue(queue).dead:
        return []
    with Consumer(cluster.bootstrap) as consumer:
        consumer.assign([(f"{queue}.dead", 0)], start="earliest")
        records = consumer.records(until=consumer.end_offsets([(f"{queue}.dead", 0)]))
        return [str(json.loads(json.loads(each.value)["body"])[0][0]) for each in records]


@pytest.mark.parametrize("pool", ["prefork", "threads"])
def test_after_a_kill_each_quick_task_runs_once_or_is_a_dead_letter(shop, cluster, admin, queue, pool):
    names = {"prefork": ["celery"], "threads": ["celery", "other"]}[pool]
    numbers = [str(number) for number in range(300)]
    topics = [queue.removesuffix("celery") + name for name in names]
    for number in numbers:
        shop.send("mark", number, queue=names[int(number) % len(names)])
    options = (*QUIET, "-c2", "--pool", pool, "--queues", ",".join(names))
    first = shop.worker("first", *options, is_awaited=False)
    until(lambda: len(shop.notes()) >= 100)
    kill(first)
    second = shop.worker("second", *options)
    until(lambda: all(is_drained(admin, each) for each in topics))
    stop(second)
    letters = {letter for each in topics for letter in dead_letters(cluster, admin, each)}
    assert len(letters) <= 4  # A slot's last task may have ended without its acknowledgement.
    assert set(numbers) - set(shop.notes()) <= letters
    assert max(Counter(shop.notes()).values()) == 1


@pytest.mark.parametrize("acks_late", [False, True])
@pytest.mark.parametrize("pool", POOLS)
def test_a_task_that_fails_for_good_is_a_dead_letter(shop, cluster, admin, queue, *, pool, acks_late):
    shop.settings["task_acks_late"] = acks_late
    failing = ["bug", *(["killed", "exit"] if pool == "prefork" else [])]
    if pool == "threads" and not acks_late:
        failing.append("exit")
    for how in ("expected", "declined", "ignored", *failing):
        shop.send("end", how)
    shop.send("flaky")
    if has_limits := pool in ("prefork", "gevent"):
        shop.send("hold", "slow", "never", time_limit=0.2)
    shop.worker("one", *QUIET, "--pool", pool)
    until(lambda: is_drained(admin, queue))
    assert sorted(dead_letters(cluster, admin, queue)) == sorted(failing + ["slow"] * has_limits)
    assert max(Counter(shop.notes()).values()) == 1


@pytest.mark.parametrize("ending", ["SIGKILL", "SIGQUIT"])
@pytest.mark.parametrize("pool", ["prefork", "gevent"])
def test_a_task_that_is_cut_off_is_a_dead_letter_unless_revoked(shop, cluster, admin, queue, *, pool, ending):
    revoked, _ = (shop.send("hold", name, "never") for name in ("revoked", "cut"))
    first = shop.worker("first", *QUIET, "--pool", pool)
    shop.wait_for("revoked-began", "cut-began")
    revoked.revoke(terminate=True)
    until(lambda: admin.describe_queue(queue).acknowledged)
    kill(first) if ending == "SIGKILL" else first.send_signal(signal.SIGQUIT)
    shop.worker("second", *QUIET, "--pool", "solo")
    until(lambda: is_drained(admin, queue))
    assert dead_letters(cluster, admin, queue) == ["cut"]
    assert len(shop.notes()) == 2


@pytest.mark.parametrize(("pool", "acks_late"), [("prefork", False), ("prefork", True), ("threads", False)])
def test_a_paused_worker_runs_none_of_the_tasks_that_it_has_lost(shop, tmp_path, pool, acks_late):
    shop.settings["task_acks_late"] = acks_late
    shop.send("hold", "long", str(tmp_path / "go"))
    numbers = send_numbers(shop, 3)
    options = {"worker": {"session_timeout_ms": 6_000}}
    first = shop.worker("first", *QUIET, "-c1", "--pool", pool, broker_transport_options=options)
    until(lambda: "long-began" in shop.notes() and shop.log("first").count("] received") == 4)
    os.killpg(first.pid, signal.SIGSTOP)
    (tmp_path / "go").touch()  # The slot is then free before the worker can hear of its loss.
    second = shop.worker("second", *QUIET)
    shop.wait_for(*numbers)
    stop(second)
    os.killpg(first.pid, signal.SIGCONT)
    shop.send("mark", "last")
    shop.wait_for("last")
    assert sorted(each for each in shop.notes() if each in numbers) == numbers
    assert "Traceback" not in shop.log("first")


def test_a_lost_task_is_cancelled_if_the_application_asks_for_that(shop, tmp_path):
    shop.settings |= {"task_acks_late": True, "worker_cancel_long_running_tasks_on_connection_loss": True}
    shop.send("hold", "long", str(tmp_path / "go"))
    first = shop.worker("first", *QUIET, broker_transport_options={"worker": {"session_timeout_ms": 6_000}})
    shop.wait_for("long-began")
    os.killpg(first.pid, signal.SIGSTOP)
    shop.worker("second", *QUIET)
    until(lambda: shop.notes().count("long-began") == 2)
    os.killpg(first.pid, signal.SIGCONT)
    until(lambda: "is cancelled, because it is lost" in shop.log("first"))
    stop(first)
    (tmp_path / "go").touch()
    shop.wait_for("long")
    assert shop.notes().count("long") == 1


def test_tasks_that_were_sent_before_a_worker_started_run_by_priority_unless_revoked(shop):
    priorities = [(number * 7) % 10 for number in range(60)]
    sent = [shop.send("mark", number, priority=each) for number, each in enumerate(priorities)]
    sent[1].revoke()
    shop.worker("one", *QUIET, "-c1")
    until(lambda: len(shop.notes()) == 59)
    expected = sorted(range(60), key=lambda number: priorities[number] // 3)
    assert shop.notes() == [str(number) for number in expected if number != 1]


@pytest.fixture(scope="module")
def released_path(tmp_path_factory):
    source = release.unpack_packages(release.RELEASE, tmp_path_factory.mktemp("release"))
    return os.pathsep.join(str(source / each) for each in release.PACKAGES)


def test_no_task_is_stranded_by_mixed_releases_or_a_rollback(shop, admin, queue, released_path):
    environment = shop.environment()
    environment["PYTHONPATH"] = released_path + os.pathsep + environment["PYTHONPATH"]

    def released_worker(name, *options):
        command = [*CELERY, "worker", "-n", name, "-c1", *QUIET, *options]
        log = shop.folder / f"{name}.log"
        return shop.enter_context(celery_peers.process_group(command, log, env=environment, cwd=shop.folder))

    def side_topics():
        return {each.name.removeprefix(queue) for each in admin.list_topics() if f"{queue}--" in each.name}

    # Beside a released worker, a new one keeps everything in the queue's own topic.
    shop.send("mark", "first")
    old = released_worker("old")
    shop.wait_for("first")
    new = shop.worker("new", *QUIET)
    for number in range(10):
        shop.send("mark", f"mixed-{number}", priority=9)
    shop.send("mark", "never", countdown=DAY_S)
    shop.wait_for(*(f"mixed-{number}" for number in range(10)))
    until(lambda: admin.describe_queue(queue).waiting == 1)
    assert side_topics() == set()
    stop(old), stop(new)

    # Once it is alone, it sorts the tasks of a released caller too.
    code = "from tests.support.celery_shop import app\nfor each in range(40): app.tasks['mark'].apply_async([each, 0.1], priority=9)"  # noqa: E501
    subprocess.run([sys.executable, "-c", code], env=environment, cwd=shop.folder, check=True)
    new = shop.worker("alone", *QUIET, "-c1")
    shop.wait_for("0")
    stop(new)
    assert side_topics() == {"--priority-9"} and "39" not in shop.notes()

    # After a rollback, the released workers are given the side topics as queues.
    shop.send("mark", "last", priority=3)
    released_worker("again", "--queues", "celery,celery--priority-9")
    shop.wait_for("last", *map(str, range(40)))
    assert max(Counter(shop.notes()).values()) == 1
