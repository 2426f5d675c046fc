import pytest

from streamctl.errors import ExitCode
from streamkeep import blocking
from streamkeep.testing import Cluster
from tests.integration.connect.samples import Archiver
from tests.support.cli.connect import SAMPLES, Operator, suspended, wait_until, worker_pid
from tests.support.cli.program import TIMEOUT_S, is_running

pytestmark = pytest.mark.process


@pytest.fixture(scope="module")
def cluster():
    with Cluster(processes=True) as started:
        yield started


@pytest.fixture
def operator(cluster, tmp_path):
    with Operator(tmp_path, cluster.bootstrap) as operator:
        yield operator
    for each in operator.data("list"):
        operator("delete", each["name"], "--force")


def guarded(operator, password="${env:SHOP_PASSWORD}", **settings):
    config = {"topic": operator.home.name, "count": 3, "password": password, "slot": operator.home / "slot"}
    return operator.file("shop", "Guarded", config, **settings)


def test_a_connectors_life_on_a_worker(cluster, operator, tmp_path, monkeypatch):
    file = guarded(operator)
    assert "No worker is running" in operator("apply", file).err
    assert operator.data("apply", file)["outcome"] == "unchanged"
    assert b"unassigned" in operator("status", "shop", expect=ExitCode.UNHEALTHY).out
    assert "is run by Connect workers" in operator.process("run", file, expect=1).err
    monkeypatch.setenv("SHOP_PASSWORD", "correct-horse")
    worker = operator.start("worker")
    wait_until(lambda: operator.data("offsets", "shop") == [{"part": "", "offset": 3}])
    (task,) = operator.wait_for("running")
    with blocking.Admin(cluster.bootstrap) as admin:  # An offset would make the workers' group look stuck.
        assert admin.list_group_offsets(["connect"]).values_or_raise() == {"connect": {}}

    operator("pause", "shop")
    paused = operator.data("status", "shop")
    assert paused["state"] == "paused" and not is_running(task["pid"])
    assert "stop 'shop' first" in operator("offsets", "shop", "--reset", expect=1).err
    operator("stop", "shop")
    operator("offsets", "shop", "--reset")
    assert operator.data("offsets", "shop") == [] and not (tmp_path / "slot").exists()
    assert operator.data("resume", "shop")["id"] != paused["id"]
    cluster.wait_for_records(tmp_path.name, 6, timeout_s=TIMEOUT_S)

    assert operator.data("delete", "shop")["outcome"] == "deleted"
    assert operator.data("list") == [] and not (tmp_path / "slot").exists()
    worker.terminate()
    assert worker.wait(30) == ExitCode.INTERRUPTED
    assert "correct-horse" not in repr(cluster.records("__connect")) + operator.log
    assert "Traceback" not in operator.log


def test_data_is_copied_once_while_workers_and_tasks_are_stopped_and_killed(cluster, operator, tmp_path):
    topic = cluster.topic()
    operator("apply", operator.file("in", "Counter", {"topic": topic, "pause_s": 0.1}, process="shared"))
    config = {"folder": tmp_path, "max_wait_s": 0.2}
    operator("apply", operator.file("out", "Archiver", config, topics=[topic], session_timeout_s=2))
    workers = [operator.start("worker", "--session-timeout", "2") for _ in range(2)]

    def flows_on(*alive):
        tasks = operator.wait_for("running", on=alive)
        count = len(cluster.records(topic))
        wait_until(lambda: len(Archiver.written(tmp_path)) > count)
        return tasks

    for index in (0, 1):
        task = flows_on(*workers)[index]
        other, zombie = sorted(workers, key=lambda each: each.pid == worker_pid(task))
        with suspended(zombie.pid, task["pid"]):
            flows_on(other)
    _, sink = flows_on(*workers)
    other, victim = sorted(workers, key=lambda each: each.pid == worker_pid(sink))
    victim.kill()
    flows_on(other)

    operator("stop", "in")
    written = [int(each.value) for each in cluster.records(topic)]
    wait_until(lambda: written[-1] in Archiver.written(tmp_path))
    assert [each["part"] for each in operator.data("offsets", "out")] == [f"{topic}-0"]
    assert Archiver.written(tmp_path) == written == list(range(len(written)))


def test_a_blocked_child_and_its_helper_end_whatever_stops(operator):
    operator("apply", operator.file("blocked", "Blocker", {"topic": "t", "pids": operator.home / "pids"}))
    worker = operator.start("worker", "--session-timeout", "1")

    def started():
        path = operator.home / "pids"
        pids = [int(each) for each in wait_until(lambda: path.exists() and path.read_text().split())]
        path.unlink()
        return pids

    def wait_for_end(pids):
        wait_until(lambda: not any(map(is_running, pids)))

    pids = started()
    with suspended(pids[0]):
        wait_for_end(pids)
    pids = started()
    with suspended(worker.pid):
        wait_for_end(pids)
    pids = started()
    worker.kill()
    wait_for_end(pids)
    operator.wait_for("unassigned")
    assert "stopped responding and was killed" in operator.log and "is running" not in operator.log


def test_a_restricted_worker_refuses_what_it_may_not_use(operator):
    operator("apply", guarded(operator))
    operator("apply", operator.file("other", "Counter", {"topic": "t"}, process="shared"))
    operator.start("worker", "--allow-code", f"{SAMPLES}:Guarded")
    other, shop = operator.wait_for("refused")
    assert "--allow-code" in other["error"] and "--allow-env" in shop["error"]
    operator("restart", "other")
    assert operator.wait_for("refused", "other")[0]["since_ms"] > other["since_ms"]
    assert "--force skips the cleanup" in operator("delete", "other", expect=1).err


def test_a_second_run_takes_over_and_stores_no_settings(cluster, operator, tmp_path):
    file = guarded(operator, "correct-horse")
    assert "holds a secret" in operator("apply", file, expect=1).err
    assert operator.data("check", file)["ok"]
    cluster.create_topic(tmp_path.name)
    first = operator.start("run", file)
    cluster.wait_for_records(tmp_path.name, 3, timeout_s=TIMEOUT_S)
    second = operator.start("run", guarded(operator, "correct-horse", processes=2))
    assert first.wait(30) == ExitCode.FAILED and "taken over" in operator.log
    assert len({each["pid"] for each in operator.wait_for("running", on=[second])}) == 2
    assert "give its file" in operator("delete", "shop", expect=ExitCode.USAGE).err
    operator("delete", file)
    assert second.wait(30) == ExitCode.DONE and not (tmp_path / "slot").exists()
    assert len(cluster.records(tmp_path.name)) == 3
    assert "correct-horse" not in repr(cluster.records("__connect"))


def test_a_connector_without_a_file_is_deleted_by_its_settings(operator, tmp_path):
    slot = tmp_path / "slot"
    settings = (f"{SAMPLES}:Guarded", "topic=inline", "count=1", "password=correct-horse", f"slot={slot}")
    operator.process("run", "--once", *settings)
    assert slot.exists()
    operator("offsets", *settings, "--reset")
    assert not slot.exists() and operator.data("offsets", *settings) == []
    assert operator.data("delete", *settings)["outcome"] == "deleted"
    assert operator.data("list") == []


def test_mistakes_are_named(operator):
    misspelt = operator.file("typo", "Counter", {"topik": "t"})
    for verb in ("check", "run", "apply"):
        assert (
            "unknown setting 'topik'; did you mean 'topic'?"
            in operator(verb, misspelt, expect=ExitCode.USAGE).err
        )
    assert "wrong password '[hidden]'" in operator("check", guarded(operator, "hunter2"), expect=1).err
    assert "SHOP_PASSWORD is not set" in operator.process("run", guarded(operator), expect=1).err
    assert "did you mean 'shop'" in operator("status", "shoq", expect=ExitCode.NOT_FOUND).err
    assert operator.data("plugins", f"{SAMPLES}:Guarded")[0]["settings"][0]["help"] == "Where they go."
