"""The programs in docs/guides/queues.md, the blocking consumer and `streamctl queue`, on real processes."""

import json
import re
import shlex
import signal
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path

import pytest

from streamctl.shapes import SHAPES
from tests.support.cli.conforming import faults
from tests.support.documents import ROOT, TIMEOUT_S, Typist, blocks

pytestmark = pytest.mark.process

SETUP, ORDER, WORKER, COMMANDS, DEAD, DEAD_OUTPUT, REMIND, PAY_ONCE, ASYNC_WORKER, PRIMES, SHOUT = blocks(
    "docs/guides/queues.md"
)


@pytest.fixture(scope="module")
def typist(tmp_path_factory):
    typist = Typist(home := tmp_path_factory.mktemp("queues"))
    typist.home = home
    try:
        for line in SETUP.commands():
            typist.shell(line)
        for program in (ORDER, WORKER, REMIND, ASYNC_WORKER, PRIMES, PAY_ONCE, SHOUT):
            typist.write(program)
        yield typist
    finally:
        typist.shell(".venv/bin/streamctl dev stop")


@contextmanager
def running(typist, line):
    command = shlex.split(line.replace(".venv/bin/", f"{Path(sys.executable).parent}/"))
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE, "text": True}
    with subprocess.Popen(command, cwd=typist.home, env=typist.environment(), **pipes) as process:
        try:
            yield process
        finally:
            process.kill()


def first_match(lines, pattern):
    log = ""
    for line in lines:
        log += line
        if found := re.search(pattern, line):
            return found
    raise AssertionError(f"no line matches {pattern!r}:\n{log}")


def terminate(process):
    process.send_signal(signal.SIGTERM)
    log = process.communicate(timeout=TIMEOUT_S)[1]
    assert (process.returncode, "Traceback" in log) == (0, False), log


def queue_command(typist, line):
    """Run `streamctl queue`, check the shape of its answer, and return it."""
    answer = json.loads(typist.shell(f".venv/bin/streamctl queue {line} -o json"))
    assert list(faults(answer, SHAPES[f"queue {line.split()[0]}"])) == []
    return answer


def new_topic(typist, name, line):
    typist.shell(
        f".venv/bin/streamctl topic create {name} --partitions 1 && "
        f"echo {line} | .venv/bin/streamctl produce {name}"
    )


def test_the_sender_and_its_workers_do_what_the_guide_says(typist):
    send, work = COMMANDS.commands()
    with running(typist, work) as worker, running(typist, ".venv/bin/python async_worker.py") as notifier:
        typist.shell(send)
        assert worker.stdout.readline() == "ann paid 1200 cents\n"
        assert {notifier.stdout.readline() for _ in range(2)} == {"notified ann\n", "notified bob\n"}
        first_match(worker.stderr, "is a dead letter")
        terminate(worker)
        terminate(notifier)
    assert typist.shell(DEAD.text) == DEAD_OUTPUT.text
    assert queue_command(typist, "dead cashier")[0]["cause"] == "rejected"
    assert queue_command(typist, "redrive cashier")["dead_letters"] == 1
    assert queue_command(typist, "describe cashier")["findings"] == ["the queue has no workers"]


def test_the_transactional_worker_does_what_the_guide_says(typist):
    new_topic(typist, "whispers", "hello")
    typist.shell(".venv/bin/streamctl topic create echoes --partitions 1")
    (typist.home / "shout.py").write_text((typist.home / "shout.py").read_text().replace("3_000", "600_000"))
    with running(typist, ".venv/bin/python shout.py"):
        assert typist.shell(".venv/bin/streamctl consume echoes -c 1") == "HELLO\n"


def test_the_worker_with_processes_does_what_the_guide_says(typist):
    new_topic(typist, "limits", "100")
    assert typist.shell(".venv/bin/python primes.py") == "25 primes below 100\n"


PAYING_WORKER = """
import os, sqlite3
from pay_once import pay
from streamkeep.blocking import QueueConsumer
from streamkeep.serializers import JSON

def pay_and_fail(job):
    pay(job)
    if job.delivery_count == 1:
        job.retry(after_ms=0)

with QueueConsumer(os.environ["STREAMKEEP_BOOTSTRAP"], "pay", queue="pay", value_serializer=JSON) as queue:
    queue.run(pay_and_fail, until="empty")
    print(queue.metrics().received, *sqlite3.connect("payments.db").execute("SELECT cents FROM payments"))
"""


def test_the_recipe_for_repetitions_pays_once(typist):
    new_topic(typist, "pay", """'{"cents": 5}'""")
    (typist.home / "paying.py").write_text(PAYING_WORKER)
    assert typist.shell(".venv/bin/python paying.py") == "2 (5,)\n"


STUCK_WORKER = """
import os, threading
from streamkeep.blocking import QueueConsumer

def handle(job):
    print("started", flush=True)
    threading.Event().wait()

with QueueConsumer(os.environ["STREAMKEEP_BOOTSTRAP"], "stuck", queue="stuck", close_timeout_ms=100) as queue:
    queue.run(handle)
"""


def test_sigterm_hands_back_the_job_of_a_stuck_thread_and_a_command_then_works_on_it(typist):
    new_topic(typist, "stuck", "payload")
    (typist.home / "stuck.py").write_text(STUCK_WORKER)
    with running(typist, ".venv/bin/python stuck.py") as worker:
        assert worker.stdout.readline() == "started\n"
        terminate(worker)
    script = 'echo "$(cat) $JOB_DELIVERY_COUNT"; test "$JOB_DELIVERY_COUNT" = 2'
    with running(typist, f".venv/bin/streamctl queue work stuck --topic stuck -- sh -c '{script}'") as worker:
        assert [worker.stdout.readline() for _ in range(2)] == ["payload 1\n", "payload 2\n"]
        terminate(worker)
    (listed,) = (each for each in queue_command(typist, "list") if each["queue"] == "stuck")
    assert (listed["leased"], listed["waiting"], listed["workers"]) == (0, 0, 0)


def test_the_messaging_example_books_a_courier(typist):
    new_topic(typist, "courier", """'{"id": "a1", "customer": "ann"}'""")
    queue_command(typist, "create couriers --topic courier --order key")
    with running(typist, f".venv/bin/python {ROOT}/examples/messaging.py") as worker:
        assert worker.stdout.readline() == "booked a courier for order a1\n"
        terminate(worker)
    queue_command(typist, "delete couriers")


def test_later_jobs_wait_and_the_advice_on_another_definition_keeps_them(typist):
    new_topic(typist, "reminders", "now")
    assert typist.shell(".venv/bin/python remind.py").startswith("reminders:0:1:")
    produce = "echo job | .venv/bin/streamctl produce reminders"
    assert "retention_ms" in typist.shell(f"! {produce} --due 8d 2>&1")
    assert "dead letters" in typist.shell(f"{produce} --due 2d && {produce} -H streamkeep.due=soon 2>&1")
    work = ".venv/bin/streamctl queue work remind --topic reminders"
    with running(typist, f"{work} -- cat") as worker:
        first_match(
            worker.stderr, "is new, and begins at the start of topic 'reminders' with 4 existing jobs"
        )
        first_match(worker.stderr, "is a dead letter")
        terminate(worker)
    assert "no traceback" in typist.shell(".venv/bin/streamctl queue dead remind --tracebacks")
    refusal = " ".join(typist.shell(f"! {work} --order key -- cat 2>&1").split())
    queue_command(typist, re.search("`streamctl queue (alter .*)`", refusal)[1])
    described = queue_command(typist, "describe remind")
    assert (described["order"], described["waiting"] + described["acknowledged"]) == ("key", 3)


PAUSING_WORKER = """
import os
from streamkeep.blocking import PauseQueue, QueueConsumer

def refuse(job):
    raise PauseQueue("429 from the partner", after_ms=600_000)

if __name__ == "__main__":
    with QueueConsumer(os.environ["STREAMKEEP_BOOTSTRAP"], "calls", queue="calls") as queue:
        queue.run(refuse, processes=1, until="idle")
"""


def test_commands_change_and_show_a_rate_and_the_pause_of_a_child_process(typist):
    new_topic(typist, "calls", "one")
    queue_command(typist, "create calls --topic calls --rate 600/m")
    (typist.home / "pausing.py").write_text(PAUSING_WORKER)
    typist.shell(".venv/bin/python pausing.py")
    shown = queue_command(typist, "describe calls")
    assert (shown["rate"], shown["state"], shown["pause_reason"]) == (
        "600/m",
        "paused",
        "429 from the partner",
    )
    queue_command(typist, "alter calls --rate none")
    assert queue_command(typist, "describe calls")["rate"] is None
