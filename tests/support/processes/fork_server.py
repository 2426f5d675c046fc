"""Starts Python programs as forks of a process that has already imported their modules.

The forks are ordinary processes with their own arguments, environment and output. One whose environment has a
PYTHONPATH, which selects another release, becomes a new interpreter.
"""

import atexit
import gc
import json
import os
import runpy
import select
import signal
import socket
import subprocess
import sys
import threading
from contextlib import suppress
from importlib import import_module
from importlib.util import find_spec
from pathlib import Path

ROOT = Path(__file__).parents[3]
MAX_REQUEST_BYTES = 1 << 17


class Fork:
    """A running program. The fork server, which is its parent, reports its pid and then its exit code."""

    def __init__(self, reports):
        self._reports = reports
        self._code = None
        self.pid = self._next_report()

    def _next_report(self):
        if not (report := self._reports.recv(4, socket.MSG_WAITALL)):
            raise ChildProcessError("the fork server has ended")
        return int.from_bytes(report, signed=True)

    def wait(self, timeout_s=0.0):
        """Return the exit code, or None if it still runs."""
        if self._code is None:
            readable = select.poll()
            readable.register(self._reports, select.POLLIN)
            if readable.poll(timeout_s * 1000):
                with self._reports:
                    self._code = self._next_report()
        return self._code

    def send_signal(self, number):
        if self.wait() is None:
            with suppress(ProcessLookupError):
                os.kill(self.pid, number)


class ForkServer:
    """It starts on first use, and ends with this process, as do the programs that still run.

    Importing `modules` must start no thread and open no channel, which would not survive a fork.
    """

    def __init__(self, modules):
        self._modules = modules
        self._requests = None
        self._lock = threading.Lock()

    def start(self, entry, words, *, cwd, environment, stdout, stderr):
        """`entry` is a module or module:function. `stdout` and `stderr` are file descriptors."""
        request = json.dumps([entry, words, str(cwd), environment]).encode()
        assert len(request) <= MAX_REQUEST_BYTES, "the arguments and the environment are too long"
        ours, theirs = socket.socketpair()
        with self._lock, theirs:
            self._requests = self._requests or self._launch()
            message = len(request).to_bytes(4) + request
            sent = socket.send_fds(self._requests, [message], [theirs.fileno(), stdout, stderr])
            self._requests.sendall(message[sent:])
        return Fork(ours)

    def _launch(self):
        ours, theirs = socket.socketpair()
        with theirs:
            command = [sys.executable, "-m", __name__, str(theirs.fileno()), *self._modules]
            quiet = {"stdin": subprocess.DEVNULL, "stdout": subprocess.DEVNULL}
            process = subprocess.Popen(command, cwd=ROOT, pass_fds=[theirs.fileno()], **quiet)
        atexit.register(process.wait)
        atexit.register(ours.shutdown, socket.SHUT_RDWR)
        return ours


def _serve(requests):
    """Fork for each request. Returns only in a fork, with its request."""
    reports = {}
    ended, waking = socket.socketpair()
    waking.setblocking(False)
    signal.set_wakeup_fd(waking.fileno())
    signal.signal(signal.SIGCHLD, lambda *_: None)
    while True:
        if ended in select.select([ended, requests], [], [])[0]:
            ended.recv(4096)
            while reports and (child := os.waitpid(-1, os.WNOHANG))[0]:
                with reports.pop(child[0]) as report:
                    _report(report, os.waitstatus_to_exitcode(child[1]))
            continue
        length, descriptors, _, _ = socket.recv_fds(requests, 4, 3)
        if not length:
            for pid in reports:
                os.kill(pid, signal.SIGKILL)
            os._exit(0)
        request = json.loads(requests.recv(int.from_bytes(length), socket.MSG_WAITALL))
        report = socket.socket(fileno=descriptors[0])
        pid = os.fork()
        for number, descriptor in enumerate(descriptors[1:], 1):
            if not pid:
                os.dup2(descriptor, number)
            os.close(descriptor)
        if not pid:
            signal.set_wakeup_fd(-1)
            for each in (requests, ended, waking, report, *reports.values()):
                each.close()
            return request
        reports[pid] = report
        _report(report, pid)


def _report(report, number):
    with suppress(ConnectionError):  # Nobody waits for it any longer.
        report.sendall(number.to_bytes(4, signed=True))


def _run(entry, words, cwd, environment):
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    signal.signal(signal.SIGINT, signal.default_int_handler)
    os.chdir(cwd)
    os.environ.clear()
    os.environ.update(environment)
    module, _, function = entry.partition(":")
    if "PYTHONPATH" in environment:
        program = ["-c", f"import {module}; {module}.{function}()"] if function else ["-m", module]
        os.execv(sys.executable, [sys.executable, "-P", *program, *words])
    sys.argv = [module, *words]
    if function:
        getattr(import_module(module), function)()
    else:
        runpy.run_module(module, run_name="__main__", alter_sys=True)


if __name__ == "__main__":
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    inherited = set(os.environ)
    for name in sys.argv[2:]:
        if find_spec(name.partition(".")[0]) and find_spec(name):  # Another checkout may lack it.
            import_module(name)
    gc.freeze()
    set_by_imports = {name: value for name, value in os.environ.items() if name not in inherited}
    *program, given = _serve(socket.socket(fileno=int(sys.argv[1])))
    _run(*program, set_by_imports | given)
