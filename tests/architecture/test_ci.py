"""CI's steps run side by side, and none can fail or be left running unnoticed."""

import re
import signal
import subprocess
import sys

import psutil
import pytest
import yaml

from scripts.ci import STEPS, choose, names_to_run
from tests.conftest import fail_if_avoidable
from tests.support.console import wait_until
from tests.support.source import ROOT


def start(steps):
    program = f"import sys; from scripts.ci import Step, run; sys.exit(run([{steps}]))"
    return subprocess.Popen([sys.executable, "-c", program], cwd=ROOT, stdout=subprocess.PIPE, text=True)


@pytest.mark.parametrize(
    ("options", "status", "later"),
    [
        ("'true'", 0, "b passed"),
        ("'false'", 1, "b passed"),
        ("'false', is_background=True", 1, "b passed"),
        ("'false', is_essential=True", 1, "b DID NOT FINISH"),
        ("'true', ('unknown',)", 1, "b DID NOT FINISH"),
    ],
)
def test_a_run_passes_only_if_every_step_ran_and_passed(options, status, later):
    with start(f"Step('a', {options}), Step('b', 'expr 6 * 7', ('a',))") as run:
        output = run.stdout.read()
    assert run.returncode == status
    assert later in output.partition("=== summary")[2]
    assert bool(re.search(r"b passed after \d+ s, with \d+ s of CPU time", output)) == (later == "b passed")
    assert ("\n42\n" in output) == (later == "b passed")


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_an_interrupted_run_lets_its_steps_clean_up_and_leaves_nothing(tmp_path, number):
    script, ready = tmp_path / "step.sh", tmp_path / "ready"
    script.write_text(f"trap 'echo cleaned up; exit 1' INT\ntouch {ready}\nwhile true; do sleep 0.1; done\n")
    with start(f"Step('a', 'sh {script}'), Step('b', 'true', ('a',))") as run:
        wait_until(ready.exists)
        children = psutil.Process(run.pid).children(recursive=True)
        run.send_signal(number)
        output = run.stdout.read()
    assert run.returncode == 128 + number
    assert "cleaned up" in output and "b started" not in output
    assert not any(child.is_running() for child in children)


def test_a_step_that_is_named_runs_alone_after_the_installation():
    chosen = choose(STEPS, names_to_run(["kubernetes"]))
    assert {step.name: step.after for step in chosen} == {"install": (), "kubernetes": ("install",)}
    assert chosen[0].command == ".ci/install install kubernetes"


def test_steps_keep_their_order_when_those_between_them_are_left_out():
    *_, last = choose(STEPS, names_to_run(["bucket", "quick"]))
    assert (last.name, set(last.after)) == ("bucket", {"install", "quick"})


def test_what_a_plain_run_leaves_out_is_in_all_and_is_a_job_of_the_workflow():
    jobs = yaml.safe_load((ROOT / ".github/workflows/tests.yml").read_text())["jobs"]
    commands = {f"make {goal}" for goal in jobs["servers"]["strategy"]["matrix"]["goal"]}
    commands.add(jobs["kubernetes"]["steps"][-1]["run"].partition(" ")[2])
    nightly = yaml.safe_load((ROOT / ".github/workflows/nightly.yml").read_text())["jobs"]
    commands |= {f"make {goal}" for goal in nightly["trials"]["strategy"]["matrix"]["goal"]}
    left_out = [step for step in choose(STEPS, names_to_run(["all"])) if step.name not in names_to_run([])]
    assert {step.name for step in left_out if step.command not in commands} == {"image"}
    assert "make kubernetes" in {step.command for step in left_out}


def test_an_unknown_step_is_refused_before_anything_runs():
    done = subprocess.run(
        [sys.executable, "scripts/ci.py", "kafka"], cwd=ROOT, capture_output=True, text=True, check=False
    )
    assert (done.returncode, done.stdout) == (2, "")
    assert "kafka-tools" in done.stderr


def test_a_release_waits_for_every_suite_with_its_programs():
    release, tests = (
        yaml.safe_load((ROOT / f".github/workflows/{name}.yml").read_text())["jobs"]
        for name in ("release", "tests")
    )
    assert (release["pypi"]["needs"], release["wheels"]["needs"]) == ("wheels", "tests")
    (run,) = (it["run"] for it in tests["linux"]["steps"] if it.get("run", "").startswith(".ci/run"))
    assert {"quick", "slow", "simulations", "nightly"} <= set(run.split()[1:]) <= {it.name for it in STEPS}
    assert tests["linux"]["env"]["REQUIRE_PROGRAMS"]


@pytest.mark.parametrize(
    ("required", "reason", "outcome"),
    [("1", "needs kcat", "failed"), ("", "needs kcat", "skipped"), ("1", "needs Python 3.12", "skipped")],
)
def test_a_missing_program_fails_a_test_where_programs_are_required(monkeypatch, required, reason, outcome):
    monkeypatch.setenv("REQUIRE_PROGRAMS", required)
    report = pytest.TestReport("test", ("file", 1, "test"), {}, "skipped", ("file", 1, reason), "setup")
    fail_if_avoidable(report)
    assert report.outcome == outcome
