"""`streamctl streams run --metrics-listen`."""

import re
import socket
import subprocess
from contextlib import closing
from http.client import HTTPConnection

import pytest

from streamctl.commands.streams.metrics import Monitor
from streamkeep.streams import Metrics
from tests.integration.test_streams import until
from tests.support.cli.program import TIMEOUT_S

PROGRAM = """
import time
from streamkeep.streams import App
app = App("{name}", errors="skip", stop_timeout="100ms")
app.stream("{name}", value=int).for_each(time.sleep)
"""


def get(address, path):
    with closing(HTTPConnection(address, timeout=TIMEOUT_S)) as connection:
        connection.request("GET", path)
        response = connection.getresponse()
        return response.status, response.read().decode()


@pytest.mark.process
@pytest.mark.parametrize("processes", ["1", "2"])
def test_the_port_shows_failures_and_a_hung_function_which_sigterm_then_ends(streamctl, tmp_path, processes):
    name = f"watched{processes}"
    (program := tmp_path / f"{name}.py").write_text(PROGRAM.format(name=name))
    streamctl("topic", "create", name, "--partitions", "1")
    streamctl.produce(name, b"0\ngarbage\n")
    options = ("--processes", processes, "--metrics-listen", "0", "--stall-timeout", "1s")
    with streamctl.start("streams", "run", str(program), *options, stderr=subprocess.PIPE) as run:
        try:
            address = re.search(r"127\.0\.0\.1:\d+", run.stderr.readline().decode())[0]
            until(lambda: get(address, "/readyz")[0] == get(address, "/healthz")[0] == 200)
            until(lambda: f'failed_records_total{{application="{name}"}} 1.0' in get(address, "/metrics")[1])
            streamctl.produce(name, b"3600\n")
            until(lambda: f'lag_records{{application="{name}"}} 1.0' in get(address, "/metrics")[1])
            until(lambda: get(address, "/healthz")[0] == 503)
            run.terminate()
            errors = run.communicate(timeout=TIMEOUT_S)[1]
        finally:
            run.kill()
    assert run.returncode == 130 and b"stop_timeout" in errors and b"Traceback" not in errors


def test_an_address_that_is_taken_or_invalid_is_refused(streamctl, tmp_path):
    (program := tmp_path / "unwatched.py").write_text(PROGRAM.format(name="unwatched"))
    with socket.create_server(("127.0.0.1", 0)) as taken:
        for address, code in ((str(taken.getsockname()[1]), 1), ("70000", 2), ("localhost", 2)):
            answer = streamctl("streams", "run", str(program), "--metrics-listen", address, expect=code)
            assert "--metrics-listen" in answer.err


@pytest.mark.parametrize(("tasks", "restoring", "is_stalled"), [(1, 0, True), (1, 1, False), (0, 0, False)])
def test_a_process_is_not_restarted_for_a_restore_or_for_lack_of_tasks(tasks, restoring, is_stalled):
    metrics = Metrics(tasks=tasks, restoring=restoring, committed_ms=1)
    monitor = Monitor("a", lambda: metrics, lambda: False, 1_000, lambda: 5_000)
    assert bool(monitor.why_stalled()) == is_stalled and monitor.why_not_ready()
