"""Real connections tell a busy worker from a dead one, and real signals stop it."""

import os
import select
import signal
import socket
import socketserver
import subprocess
import sys
import threading
import time
from contextlib import ExitStack, contextmanager, suppress

import pytest

from streamkeep.testing import Cluster
from streamkeep_broker.streaming.limits import UNREAD_ANSWERS_S
from tests.integration.test_queue_handlers import TIMEOUT_S, Stage, cluster, stage, wait_until, work_command
from tests.support.ports import HOST, reserve_port
from tests.support.source import ROOT

__all__ = ["cluster", "stage"]
pytestmark = pytest.mark.process

PROXY_IDLE_S = 10


@contextmanager
def running(stage, job, command=None):
    """Yield a worker that has begun the job."""
    stage.send([job])
    own = [sys.executable, "-m", "tests.support.busy_worker", stage.cluster.bootstrap, stage.name]
    with subprocess.Popen(command or own, cwd=ROOT, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as worker:
        try:
            assert worker.stdout.readline() == b"began\n"
            yield worker
        finally:
            worker.kill()


def go_on(worker):
    os.write(worker.stdin.fileno(), b".")


def fill_receive_buffer(stage):
    stage.send([os.urandom(900_000) for _ in range(12)])
    wait_until(lambda: stage.describe().leased > 8)


@contextmanager
def cluster_behind_proxy():
    """The proxy closes a connection that is idle, as load balancers do."""
    record_port = reserve_port()

    class Relay(socketserver.BaseRequestHandler):
        def handle(self):
            with suppress(OSError), socket.create_connection((HOST, record_port)) as broker:
                others = {broker: self.request, self.request: broker}
                while ready := select.select(others, [], [], PROXY_IDLE_S)[0]:
                    if not (data := ready[0].recv(65_536)):
                        return
                    others[ready[0]].sendall(data)

    with socketserver.ThreadingTCPServer((HOST, 0), Relay) as proxy:
        proxy.daemon_threads = True
        threading.Thread(target=proxy.serve_forever).start()
        ports = {"record_port": str(record_port), "advertised_record_port": str(proxy.server_address[1])}
        try:
            with Cluster(processes=True, broker_settings=ports) as cluster:
                yield cluster
        finally:
            proxy.shutdown()


def test_a_killed_workers_jobs_move_although_its_forked_child_lives(stage):
    with running(stage, b"fork") as worker:
        worker.kill()
        wait_until(lambda: not stage.describe().members)


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT], ids=["SIGTERM", "Ctrl-C"])
def test_a_second_signal_cuts_off_a_command(stage, number):
    command = [*work_command(stage), "--", "sh", "-c", "echo began; sleep 600"]
    with running(stage, b"job", command) as worker:
        worker.send_signal(number)
        wait_until(lambda: stage.describe().members[0].capacity == 0)
        worker.send_signal(number)
        worker.communicate(timeout=TIMEOUT_S)  # The command holds the pipe too.
        assert worker.returncode == -number
    wait_until(lambda: stage.describe().waiting == 1)


def test_busy_workers_keep_their_jobs_with_a_full_buffer_or_a_proxy_and_a_lost_one_does_not(cluster):
    """The cases share one test, because each must outlast every timeout of a connection."""
    with cluster_behind_proxy() as proxied, ExitStack() as stack:
        stages = _, full, idle_proxied, full_proxied = [*map(Stage, [cluster] * 2 + [proxied] * 2)]
        workers = []
        for each in stages:
            workers.append(stack.enter_context(running(each, b"busy")))
            if each in (full, full_proxied):
                fill_receive_buffer(each)
        lost = Stage(cluster)
        vanishing = stack.enter_context(running(lost, b"vanish"))
        fill_receive_buffer(lost)
        time.sleep(UNREAD_ANSWERS_S / 2)
        assert lost.describe().members
        go_on(vanishing)
        time.sleep(UNREAD_ANSWERS_S / 2 + 5)
        wait_until(lambda: not lost.describe().members)
        members = [[it.member_id for it in each.describe().members] for each in stages]
        for worker in workers:
            go_on(worker)
        wait_until(lambda: [each.describe().acknowledged for each in stages] == [1, 13, 1, 13])
        assert all(members) and members == [
            [it.member_id for it in each.describe().members] for each in stages
        ]
        workers[2].kill()
        wait_until(lambda: not idle_proxied.describe().members)
