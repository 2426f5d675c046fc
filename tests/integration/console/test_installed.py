"""The commands that start a console, as users run them."""

from __future__ import annotations

import re
import signal
import subprocess
import sys
import zipfile
from contextlib import contextmanager

import pytest
from hatchling.builders.wheel import WheelBuilder

from streamctl.errors import ExitCode
from tests.support.cli.program import STREAMCTL, Streamctl
from tests.support.console import Visitor, wait_until
from tests.support.documents import ROOT
from tests.support.waiting import DEADLINE_S

pytestmark = pytest.mark.process


@contextmanager
def console_of(line, home, exit_code=ExitCode.INTERRUPTED, **variables):
    """Run a command, enter the console that it announces, and end it with Ctrl-C."""
    environment = Streamctl(home).environment | variables
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True}
    with subprocess.Popen(line, cwd=home, env=environment, **pipes) as process:
        try:
            said = ""
            while not (link := re.search(r"http://\S+token=\S+", said)):
                said += (text := process.stdout.readline())
                assert text, said
            yield Visitor.by_link(link[0])
        finally:
            process.send_signal(signal.SIGINT)
            said = process.communicate(timeout=DEADLINE_S)[0]
    assert "Traceback" not in said
    assert process.returncode == exit_code, said


def test_the_demo_from_a_wheel_serves_all_assets_flights_a_slow_group_and_an_application(
    tmp_path, monkeypatch
):
    monkeypatch.setenv("STREAMKEEP_PURE_PYTHON", "1")  # Compiling takes time, and has its own tests.
    (wheel,) = WheelBuilder(str(ROOT)).build(directory=str(tmp_path), versions=["standard"])
    site = tmp_path / "site"
    with zipfile.ZipFile(wheel) as archive:
        archive.extractall(site)
    program = f"import streamctl.main as m; assert m.__file__.startswith({str(site)!r}); m.main()"
    with console_of(
        [sys.executable, "-c", program, "demo", "--console"], tmp_path, PYTHONPATH=str(site)
    ) as visitor:
        static = ROOT / "cli/streamctl/console/static"
        for path in filter(lambda each: each.is_file(), static.rglob("*")):
            assert visitor.get(f"/static/{path.relative_to(static)}").text == path.read_text()
        assert visitor.get("/static/../guard.py").status == 404
        wait_until(
            lambda: re.search(
                "Group billing is [0-9,]+ records behind, and falls further", visitor.get("/").text
            )
        )
        wait_until(lambda: "1 of 1 application is running" in visitor.get("/streams").text)
    assert not list(tmp_path.glob("streamkeep-demo-*"))


def test_dev_starts_a_console_with_its_cluster(tmp_path):
    line = [*STREAMCTL, "dev", "--console", "--coordinators", "1", "--brokers", "1", "--port-base", "0"]
    with console_of(line, tmp_path, ExitCode.DONE) as visitor:
        assert "1 broker online" in visitor.get("/").text
        with console_of(
            [*STREAMCTL, "console", "--read-only", "--listen", "127.0.0.1:0"], tmp_path
        ) as second:
            assert "read-only" in second.get("/").text


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ("console --listen 0.0.0.0:0", "needs --login"),
        ("console --listen 7100", "is not HOST:PORT"),
        ("console --login", "needs --public-url"),
        ("console --login --public-url https://console.test", "TLS and authentication"),
        ("dev --console --detach", "run `streamctl console`"),
    ],
)
def test_unsafe_or_contradictory_options_are_refused_before_anything_starts(tmp_path, arguments, message):
    assert message in " ".join(Streamctl(tmp_path)(*arguments.split(), expect=ExitCode.USAGE).err.split())
