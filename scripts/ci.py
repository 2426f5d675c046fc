"""The steps of `.ci/run`, and the order in which they run.

Suites that depend on real time run one after another, so that none starves another. They wait for much of
their time. Work that has no deadlines runs beside them, and gets only the CPU time that they leave.
The static checks and the quick tests come first, since they find most faults within minutes.
"""

from __future__ import annotations

import argparse
import os
import shlex
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))  # It runs as a script, and tests import it.

from scripts.ci_record import Record

RECORD_FOLDER = Path(__file__).resolve().parents[1] / ".ci" / "last-run"
STOP_TIMEOUT_S = 60
STOP_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)


@dataclass(frozen=True)
class Step:
    """A command that starts when the steps named in `after` have ended, whether or not they passed.

    In the command, `{steps}` stands for the names of all steps of the run.
    """

    name: str
    command: str
    after: tuple[str, ...] = ()
    is_essential: bool = False
    """If it fails, no further step starts."""
    is_background: bool = False
    is_extra: bool = False
    """It does not fit into a plain run, and runs only by its name or with `all`."""


PYTEST = ".venv/bin/pytest --dist worksteal -q --durations 10"
STEPS = (
    Step("install", ".ci/install {steps}", is_essential=True),
    Step("check", "make check", is_essential=True),
    Step("static", f"{PYTEST} -n auto --suite static", ("install", "check"), is_essential=True),
    Step("quick", "make test", ("static",), is_essential=True),
    # `make kubernetes` then finds every layer in the cache.
    Step(
        "image",
        ".venv/bin/python -m tests.trials.kubernetes.image",
        ("quick",),
        is_background=True,
        is_extra=True,
    ),
    Step("publishing", "make site dist workflows", ("quick",), is_background=True),
    Step("instructions", "make bench ONLY=instructions CHECK=1", ("quick",), is_background=True),
    # A test in the background can be kept waiting for minutes.
    Step(
        "simulations",
        f"{PYTEST} -n auto --timeout 1500 --suite simulations --nightly skip",
        ("quick",),
        is_background=True,
    ),
    Step("slow", f"{PYTEST} -n auto --suite slow --nightly skip", ("quick",)),
    Step("upgrade", "make trial NAME=upgrade", ("slow",)),
    Step("django", "make test-django", ("upgrade",)),
    Step("nightly", "make test-nightly", ("django",), is_extra=True),
    Step("kafka-tools", "make kafka-tools", ("nightly",), is_extra=True),
    Step("postgres", "make test-postgres", ("kafka-tools",), is_extra=True),
    Step("bucket", "make test-bucket", ("postgres",), is_extra=True),
    Step("benchmarks", "make trial NAME=benchmarks", ("bucket",), is_extra=True),
    Step("kubernetes", "make kubernetes", ("benchmarks", "image"), is_extra=True),
)


class Running:
    """A step in a session of its own. Its output is printed in one piece when it ends."""

    def __init__(self, step: Step, variables: Mapping[str, str]) -> None:
        print(f"=== {step.name} started: {step.command}", flush=True)
        self.step = step
        self._started_s = time.perf_counter()
        self._cpu_s = 0.0
        self._output = tempfile.TemporaryFile()  # noqa: SIM115 - `finish` closes it
        self.process = subprocess.Popen(
            shlex.split(step.command),
            env={**os.environ, **variables},
            stdin=subprocess.DEVNULL,
            stdout=self._output,
            stderr=subprocess.STDOUT,
            start_new_session=True,
            preexec_fn=_lower_priority if step.is_background else None,  # noqa: PLW1509 - no threads here
        )

    def send(self, number: int) -> None:
        with suppress(ProcessLookupError):
            os.killpg(self.process.pid, number)

    def has_ended(self, *, wait: bool = False) -> bool:
        """Unlike `Popen.poll`, this learns the CPU time, with that of each child that was waited for."""
        if self.process.returncode is None:
            pid, status, usage = os.wait4(self.process.pid, 0 if wait else os.WNOHANG)
            if pid:
                self.process.returncode = os.waitstatus_to_exitcode(status)
                self._cpu_s = usage.ru_utime + usage.ru_stime
        return self.process.returncode is not None

    def is_gone(self) -> bool:
        """Whether its children have ended too. `make` can exit while one still cleans up."""
        self.has_ended()
        try:
            os.killpg(self.process.pid, 0)
        except ProcessLookupError:
            return True
        return False

    def finish(self) -> str:
        """End what it left running, print its output, and return a line for the summary."""
        self.send(signal.SIGKILL)
        self.has_ended(wait=True)
        code, elapsed_s = self.process.returncode, time.perf_counter() - self._started_s
        verdict = f"FAILED with status {code}" if code else "passed"
        line = f"{self.step.name} {verdict} after {elapsed_s:.0f} s, with {self._cpu_s:.0f} s of CPU time"
        with self._output as output:
            output.seek(0)
            text = output.read().decode(errors="replace")
        print(f"=== output of {self.step.name}\n{text}=== {line}", flush=True)
        return line


def _lower_priority() -> None:
    os.nice(19)
    # With autogroups, Linux first divides CPU time between sessions, whatever their processes' nice values.
    with suppress(OSError):
        Path("/proc/self/autogroup").write_text("19")


def _interrupt(running: Sequence[Running]) -> None:
    """Pass Ctrl-C on, so that the steps stop their servers and clusters."""
    for each in running:
        each.send(signal.SIGINT)
    deadline_s = time.perf_counter() + STOP_TIMEOUT_S
    while not all(each.is_gone() for each in running) and time.perf_counter() < deadline_s:
        time.sleep(0.1)
    for each in running:
        each.finish()


def run(steps: Sequence[Step], record: Record | None = None) -> int:
    """Run the steps and return the exit status: 0 only if every step ran and passed."""
    signals: list[int] = []
    for number in STOP_SIGNALS:
        signal.signal(number, lambda received, _frame: signals.append(received))
    waiting, running = list(steps), list[Running]()
    ended: dict[str, str] = {}
    failed: list[Step] = []
    try:
        while not signals:
            for each in [each for each in running if each.has_ended()]:
                running.remove(each)
                ended[each.step.name] = each.finish()
                if each.process.returncode:
                    failed.append(each.step)
                if record:
                    record.end(each.step.name, status=each.process.returncode)
            if not any(step.is_essential for step in failed):
                for step in [step for step in waiting if ended.keys() >= set(step.after)]:
                    waiting.remove(step)
                    running.append(Running(step, record.begin(step.name) if record else {}))
            if not running:
                break
            time.sleep(0.1)
    finally:
        _interrupt(running)
    if record:
        print(record.dearest_files(), end="")
    print("=== summary", *(ended.get(step.name, f"{step.name} DID NOT FINISH") for step in steps), sep="\n")
    return 128 + signals[0] if signals else int(bool(failed or waiting))


def choose(steps: Sequence[Step], names: Collection[str]) -> list[Step]:
    """Return the named steps. Each still follows those that it followed by way of a step that is left out."""
    earlier: dict[str, set[str]] = {}
    for step in steps:
        earlier[step.name] = set(step.after).union(*(earlier[name] for name in step.after))
    return [
        replace(
            step,
            command=step.command.format(steps=" ".join(names)),
            after=tuple(name for name in names if name in earlier[step.name]),
        )
        for step in steps
        if step.name in names
    ]


def names_to_run(asked: Collection[str]) -> list[str]:
    if "all" in asked:
        return [step.name for step in STEPS]
    return (
        list(dict.fromkeys(["install", *asked]))
        if asked
        else [step.name for step in STEPS if not step.is_extra]
    )


def main() -> int:
    known = ["all", "failed", *(step.name for step in STEPS)]
    parser = argparse.ArgumentParser(prog=".ci/run", description="Run what every change must pass.")
    parser.add_argument("steps", nargs="*", metavar="STEP", help=f"run these instead: {', '.join(known)}")
    asked = parser.parse_args().steps
    if unknown := [name for name in asked if name not in known]:
        parser.error(f"there is no step {unknown[0]!r}; choose from {', '.join(known)}")
    record = Record(RECORD_FOLDER)
    if "failed" in asked:
        if len(asked) > 1:
            parser.error("`failed` repeats what failed last time, and takes no other steps")
        if not record.exists():
            parser.error("no earlier run is recorded in this checkout; run `.ci/run`")
        if not (asked := record.unfinished_steps()):
            print("nothing failed in the last run")
            return 0
    else:
        record.start_afresh(names_to_run(asked))
    names = names_to_run(asked)
    status = run(choose(STEPS, names), record)
    if left_out := [step.name for step in STEPS if step.name not in names]:
        print(f"not run: {', '.join(left_out)}. `.ci/run STEP` runs one, and `.ci/run all` everything")
    return status


if __name__ == "__main__":
    sys.exit(main())
