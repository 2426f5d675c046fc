"""Celery's own workers and commands, with Streamkeep as their broker."""

import subprocess
import sys
import uuid
from datetime import UTC, datetime, timedelta

import pytest
from celery import chain, chord

from streamkeep.blocking import Admin
from streamkeep.testing import Cluster
from streamkeep_celery import UnroutableError
from tests.support.celery_shop import ODD_NAME
from tests.support.celery_workers import Shop, kill, stop, url_of
from tests.support.cli.program import Streamctl
from tests.support.documents import TIMEOUT_S
from tests.support.web_services import until

pytestmark = pytest.mark.process

FORKING_CALLER = """
import os
from tests.support.celery_shop import app

app.tasks["mark"].delay("before")
if (child := os.fork()) == 0:
    app.tasks["mark"].delay("child")
    os._exit(0)
assert os.waitpid(child, 0)[1] == 0
app.tasks["mark"].delay("parent")
"""


@pytest.fixture(scope="module")
def cluster():
    with Cluster(processes=True) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def admin(cluster):
    with Admin(cluster.bootstrap) as admin:
        yield admin


@pytest.fixture
def prefix():
    return f"shop-{uuid.uuid4().hex[:8]}."


@pytest.fixture
def shop(cluster, prefix, tmp_path):
    with Shop(tmp_path, url_of(cluster, prefix), result_backend=f"file://{tmp_path}") as shop:
        yield shop


def result_of(sent):
    return sent.get(timeout=TIMEOUT_S, interval=0.05)


def is_finished(admin, queue):
    info = admin.describe_queue(queue)
    return info.acknowledged and not (info.backlog or info.leased or info.waiting or info.dead)


def test_workflows_routes_and_commands_work_with_children_that_are_replaced(shop, admin, prefix):
    worker = shop.worker("one", "--max-tasks-per-child=3", has_routes=True)
    add, total = shop.app.tasks["add"], shop.app.tasks["total"]
    assert result_of(chain(add.s(1, 1), add.s(10))()) == 12
    assert result_of(chord([add.s(each, each) for each in range(4)])(total.s())) == 12
    assert result_of(shop.send("flaky")) == 2
    assert shop.app.control.ping(timeout=TIMEOUT_S, limit=1) == [{"one@test": {"ok": "pong"}}]

    # This caller has not declared the worker's other queues.
    shop.send("mark", "odd", queue=ODD_NAME)
    shop.send("mark", "video", exchange="media", routing_key="video.hd.cut")
    shop.send("mark", "all", exchange="everybody", routing_key="any")
    with pytest.raises(UnroutableError, match=r"'media'.*'audio\.cut'"):
        shop.send("mark", "audio", exchange="media", routing_key="audio.cut")
    subprocess.run([sys.executable, "-c", FORKING_CALLER], env=shop.environment(), check=True)
    shop.wait_for("odd", "video", "all", "before", "child", "parent")

    stop(worker)
    assert len(shop.notes()) == 6
    assert is_finished(admin, f"{prefix}celery")
    assert "Traceback" not in shop.log("one")


@pytest.mark.parametrize("pool", ["threads", "gevent", "solo"])
def test_each_pool_runs_tasks_answers_commands_and_sends_events(shop, admin, prefix, pool):
    shop.settings["result_backend"] = "rpc://"
    worker = shop.worker("one", "--pool", pool, "--task-events", "--without-mingle")
    seen = set()
    with shop.app.connection() as connection:
        receiver = shop.app.events.Receiver(connection, handlers={"*": lambda event: seen.add(event["type"])})
        with receiver.consumer_context(wakeup=False) as (listening, _channel, _consumers):
            assert result_of(shop.send("add", 2, 3)) == 5
            polled = shop.send("flaky")
            until(polled.ready)
            assert polled.result == 2
            while not {"worker-heartbeat", "task-retried", "task-succeeded"} <= seen:
                listening.drain_events(timeout=TIMEOUT_S)
    shop.app.backend.result_consumer.stop()
    assert "add" in shop.app.control.inspect(timeout=TIMEOUT_S, limit=1).registered()["one@test"]
    stop(worker)
    assert is_finished(admin, f"{prefix}celery")


def test_a_killed_workers_tasks_move_and_its_successor_knows_what_is_revoked(shop, admin, prefix, tmp_path):
    first = shop.worker("first")
    shop.send("hold", "long", str(tmp_path / "go"))
    shop.send("mark", "distant", countdown=86_400)
    shop.wait_for("long-began")
    assert shop.app.control.inspect(timeout=TIMEOUT_S, limit=1).scheduled() == {"first@test": []}
    shop.app.control.revoke("some-id", destination=["first@test"], reply=True, timeout=TIMEOUT_S)

    shop.worker("second")
    kill(first)
    until(lambda: shop.notes().count("long-began") == 2)
    (tmp_path / "go").touch()
    shop.wait_for("long")
    assert "mingle: " in shop.log("second")
    if "sync complete" in shop.log("second"):  # Celery waits only a second for the answers.
        revoked = shop.app.control.inspect(timeout=TIMEOUT_S, limit=1).revoked()
        assert revoked == {"second@test": ["some-id"]}
    assert admin.describe_queue(f"{prefix}celery--eta-days").waiting == 1


def test_a_task_with_an_eta_stays_revoked_although_no_worker_has_heard_of_that(shop):
    eta = datetime.now(UTC) + timedelta(seconds=1)
    add = shop.app.tasks["add"]
    by_id, kept = (add.apply_async((1, each), eta=eta) for each in range(2))
    by_stamp = add.s(1, 2).set(eta=eta)
    by_stamp.stamp(order="o-7")
    by_stamp = by_stamp.apply_async()
    by_id.revoke()
    shop.app.control.revoke_by_stamped_headers({"order": "o-7"})
    shop.send("mark", "due", eta=eta)

    shop.worker("one", "--pool=solo", "--without-mingle")
    assert result_of(kept) == 2
    until(lambda: by_id.ready() and by_stamp.ready() and shop.rows())
    assert (by_id.state, by_stamp.state) == ("REVOKED", "REVOKED")
    assert shop.rows()[0][1] >= eta.timestamp()


def test_beat_sends_its_tasks(shop):
    shop.start("beat", "beat", beat_schedule={"often": {"task": "mark", "schedule": 0.2, "args": ["tick"]}})
    shop.worker("one", "--pool=solo", "--without-mingle")
    until(lambda: shop.notes().count("tick") >= 2)


def test_dead_letters_name_their_tasks_and_a_failed_one_can_be_repeated(
    shop, cluster, admin, prefix, tmp_path
):
    queue, missing = f"{prefix}celery", tmp_path / "missing"
    failing, unknown = shop.send("read", str(missing)), shop.app.send_task("unknown")
    shop.worker("one", "--without-mingle")
    until(lambda: admin.describe_queue(queue).dead == 2)
    streamctl = Streamctl(tmp_path, cluster.bootstrap)
    listed = streamctl("queue", "dead", queue).out.decode()
    assert f"read[{failing.id}]" in listed and f"unknown[{unknown.id}]" in listed

    missing.write_text("mended")
    streamctl("queue", "redrive", queue)
    until(lambda: shop.app.AsyncResult(failing.id).result == "mended")


def test_a_task_that_kills_each_child_or_worker_ends_as_a_dead_letter(shop, admin, prefix):
    shop.settings["broker_transport_options"] = {"worker": {"max_failures": 2, "max_losses": 1}}
    shop.send("crash", False)
    worker = shop.worker("one", "--without-mingle")
    until(lambda: admin.describe_queue(f"{prefix}celery").dead == 1)
    assert shop.notes() == ["crash"] * 2

    shop.send("crash", True)
    assert worker.wait(TIMEOUT_S) != 0
    shop.worker("two", "--without-mingle")
    until(lambda: admin.describe_queue(f"{prefix}celery").dead == 2)
    assert shop.notes() == ["crash"] * 3
