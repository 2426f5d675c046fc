"""Runs the application under real servers, while their workers are replaced and a broker is killed."""

import os
import shutil
import signal
import subprocess
import sys
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from http.client import HTTPConnection, HTTPException
from itertools import count
from threading import Event

import psutil

from streamkeep.security import VARIABLES, ClientSecurity
from tests.support.documents import ROOT, TIMEOUT_S
from tests.support.ports import reserve_port
from tests.support.web_services import until

UWSGI = shutil.which(f"uwsgi_python3{sys.version_info.minor}")
NO_UWSGI = "needs uWSGI for this version of Python: Debian's uwsgi-plugin-python3"

_GUNICORN = "-m gunicorn {package}.app --workers 2 --bind 127.0.0.1:{port}"
SERVERS = {
    "gunicorn": _GUNICORN + " --preload",
    "gevent": _GUNICORN + " -k gevent",
    "gevent-preloaded": _GUNICORN + " -k gevent --preload",
    "uwsgi": "--module {package}.app --http-socket 127.0.0.1:{port} --master --processes 2 --need-app "
    "--enable-threads --py-call-uwsgi-fork-hooks --die-on-term --touch-workers-reload reload -L",
    "celery": "-m celery -A {package}.celery_app worker --pool prefork --concurrency 2 "
    "--max-tasks-per-child 5 --prefetch-multiplier 0 --without-mingle --without-gossip",
    "multiprocessing": "-m {package}.pool",
}


def environment_of(cluster, topic):
    """The variables that the application reads. Its host has a name, so that children must resolve it."""
    security = {VARIABLES[name]: value for name, value in ClientSecurity(cluster.tls).options().items()}
    own = {"STREAMKEEP_BOOTSTRAP": cluster.bootstrap.replace("127.0.0.1", "localhost"), "TOPIC": topic}
    paths = [str(ROOT), *(each for each in sys.path if each.startswith((str(ROOT), sys.prefix)))]
    return {**os.environ, **security, **own, "PYTHONPATH": os.pathsep.join(paths)}


class Server:
    def __init__(self, name, home, environment):
        self._name, self._home, self._port = name, home, reserve_port()
        self._is_web = "{port}" in SERVERS[name]
        for each in ("answers", "reload"):
            (home / each).touch()
        words = SERVERS[name].format(package=__package__, port=self._port).split()
        with (home / "log").open("w") as log:
            self._process = subprocess.Popen(
                [UWSGI if name == "uwsgi" else sys.executable, *words],
                cwd=home,
                env=environment | {"HOME": str(home)},
                stdin=subprocess.PIPE,
                stdout=log,
                stderr=log,
                bufsize=0,
                start_new_session=True,
            )

    def log(self):
        return (self._home / "log").read_text()

    def answers(self):
        """Return the worker that has answered each request."""
        return dict(map(bytes.split, (self._home / "answers").read_bytes().split(b"\n")[:-1]))

    def ask(self, number):
        if not self._is_web:
            self._process.stdin.write(b"%d\n" % number)
            until(lambda: b"%d" % number in self.answers())
            return
        connection = HTTPConnection("127.0.0.1", self._port, timeout=TIMEOUT_S)
        with closing(connection), suppress(ConnectionError, HTTPException):
            connection.request("POST", f"/{number}")
            assert connection.getresponse().status == 204

    def go_on(self):
        wanted = len(self.answers()) + 4
        until(lambda: len(self.answers()) >= wanted or self._process.poll() is not None)
        assert self._process.poll() is None

    def replace_workers(self):
        """Wait until a worker that has answered has ended. The pools replace theirs by themselves."""
        worker = int([*self.answers().values()][-1])
        if self._name == "uwsgi":  # It compares whole seconds.
            later = (self._home / "reload").stat().st_mtime + 1
            os.utime(self._home / "reload", (later, later))
        elif self._is_web:
            self._process.send_signal(signal.SIGHUP)
        until(lambda: not psutil.pid_exists(worker))

    def stop(self):
        self._process.stdin.close()
        if self._name != "multiprocessing":
            self._process.terminate()
        assert self._process.wait(TIMEOUT_S) == 0

    def close(self):
        self._process.stdin.close()
        if self._process.poll() is None:
            os.killpg(self._process.pid, signal.SIGKILL)
        if self._process.wait():
            print(self.log()[-4_000:])


@contextmanager
def _under_load(server):
    ended = Event()

    def ask():
        for number in count():
            server.ask(number)
            if ended.wait(0.02):
                return

    with ThreadPoolExecutor(1) as thread:
        asking = thread.submit(ask)
        try:
            yield
        finally:
            ended.set()
            asking.result()


def judge(name, cluster, home, rounds):
    """Check that every answered request has its record exactly once, and return a summary."""
    topic = cluster.topic(partitions=1)
    with closing(Server(name, home, environment_of(cluster, topic))) as server:
        with _under_load(server):
            server.go_on()
            for _ in range(rounds):
                cluster.kill_broker(cluster.leader(topic))
                server.replace_workers()
                server.go_on()
                cluster.restore(timeout_s=TIMEOUT_S)
        server.stop()
    answers, stored = server.answers(), Counter(each.value for each in cluster.records(topic))
    assert not [value for value, copies in stored.items() if copies > 1], "records were repeated"
    assert not answers.keys() - stored.keys(), f"records were lost\n{server.log()[-4_000:]}"
    assert any(value.startswith(b"loaded") for value in stored), "the parent's record was lost"
    assert "Traceback" not in server.log() and "needs --" not in server.log(), server.log()
    return f"{len(answers)} requests in {len(set(answers.values()))} workers, each stored once"
