"""The FastAPI service in docs/guides/fastapi.md behaves as the guide says."""

from __future__ import annotations

import json
import re
import shlex
import shutil
import signal
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.support.documents import TIMEOUT_S, Typist, blocks

pytestmark = pytest.mark.process

SETUP, *SHOWN = blocks("docs/guides/fastapi.md")
CLICKS, SHOP = SHOWN[:4], SHOWN[4:8]
"""Each is a program, the command that serves it, some requests and their output."""
PROGRAM, SERVER = SHOP[:2]
ORDERS = 300


@pytest.fixture
def typist(tmp_path):
    typist = Typist(tmp_path)
    try:
        for line in SETUP.commands():
            typist.shell(line)
        typist.write(PROGRAM)
        yield typist
    finally:
        typist.shell(".venv/bin/streamctl dev stop")


@contextmanager
def serving(typist, home, block=SERVER):
    """Run the guide's server command on a free port."""
    command = block.text.replace(".venv/bin/", f"{Path(sys.executable).parent}/").replace("8000", "0")
    with subprocess.Popen(
        shlex.split(command), cwd=home, env=typist.environment(), stderr=subprocess.PIPE, text=True
    ) as server:
        try:
            yield server
        finally:
            server.kill()


def wait_for_port(server):
    log = ""
    for line in server.stderr:
        log += line
        if running := re.search(r"running on http://127\.0\.0\.1:(\d+)", line):
            return running[1]
    raise AssertionError(f"the server did not start:\n{log}")


def stop_cleanly(server):
    server.send_signal(signal.SIGTERM)
    log = server.communicate(timeout=TIMEOUT_S)[1]
    assert "Application shutdown complete" in log and "Traceback" not in log, log


def produce_orders(typist, home, count):
    lines = [f"c{n % 10}|" + json.dumps({"customer": f"c{n % 10}", "cents": n}) for n in range(count)]
    (home / "orders.txt").write_text("\n".join(lines) + "\n")
    typist.shell(".venv/bin/streamctl produce web-orders -K '|' --file orders.txt")


@pytest.mark.skipif(not shutil.which("curl"), reason="the guide uses curl")
def test_the_guide_prints_the_output_that_it_shows(typist, tmp_path, monkeypatch):
    monkeypatch.setenv("no_proxy", "127.0.0.1")
    for program, command, requests, output in (CLICKS, SHOP):
        typist.write(program)
        with serving(typist, tmp_path, command) as server:
            port = wait_for_port(server)
            lines = [line.replace(":8000", f":{port}") for line in requests.commands()]
            assert "".join(map(typist.shell, lines)) == output.text
            stop_cleanly(server)


def test_a_restart_under_load_bills_every_order_once_and_in_order(typist, tmp_path):
    produce_orders(typist, tmp_path, ORDERS)
    for invoices in (1, ORDERS):
        with serving(typist, tmp_path) as server:
            wait_for_port(server)
            typist.shell(f".venv/bin/streamctl consume invoices -c {invoices}")
            stop_cleanly(server)
    billed = typist.shell(".venv/bin/streamctl consume invoices -e").splitlines()
    by_customer = sorted(billed, key=lambda invoice: invoice.split()[0])
    assert by_customer == [f"c{c} paid {n} cents" for c in range(10) for n in range(c, ORDERS, 10)]


def test_a_persistent_failure_stops_the_server_and_loses_no_order(typist, tmp_path):
    produce_orders(typist, tmp_path, 1)
    provider_down = PROGRAM.text.replace("await asyncio.sleep(0.05)", "raise OSError('provider down')")
    typist.write(PROGRAM._replace(text=provider_down))
    with serving(typist, tmp_path) as server:
        assert "OSError: provider down" in server.communicate(timeout=TIMEOUT_S)[1]
    typist.write(PROGRAM)
    with serving(typist, tmp_path) as server:
        wait_for_port(server)
        assert typist.shell(".venv/bin/streamctl consume invoices -c 1") == "c0 paid 0 cents\n"
        stop_cleanly(server)
