"""Takes systemd's part on a machine of the trial: it runs each unit's own command, as the unit's user.

systemctl daemon-reload | enable --now UNIT | start UNIT | restart UNIT | stop UNIT

Timers never fire. A stop fails unless the service was running and ends cleanly.
"""

import configparser
import fcntl
import os
import shlex
import shutil
import signal
import subprocess
import sys
import time
from pathlib import Path
from string import Template


def read_service(path):
    unit = configparser.ConfigParser(interpolation=None)
    unit.read_string(path.read_text().replace("\\\n", " "))
    return unit["Service"]


def command_of(service):
    """Return a service's arguments and environment. systemd splits $NAME into words, but not ${NAME}."""
    lines = shlex.split(Path(service["EnvironmentFile"]).read_text(), comments=True)
    variables, arguments = dict(line.split("=", 1) for line in lines), []
    for word in shlex.split(service["ExecStart"]):
        if word[0] == "$" and word[1:].isidentifier():
            arguments += variables.get(word[1:], "").split()
        else:
            arguments.append(Template(word).substitute(variables))
    return arguments, variables


class Unit:
    """A service is active while its supervising process holds the lock on its state file."""

    def __init__(self, name):
        self._name = name.removesuffix(".service")
        self._service = read_service(Path(f"/etc/systemd/system/{self._name}.service"))
        self._state = Path(f"/run/{self._name}")

    def start(self):
        if self._service["Type"] == "oneshot":
            sys.exit(self._spawn().wait())
        with self._state.open("a") as lock:
            try:
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                return
            if not os.fork():
                self._supervise()

    def stop(self):
        os.kill(int(self._state.read_text()), signal.SIGTERM)
        signal.alarm(self._service.getint("TimeoutStopSec", 90))
        with self._state.open() as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)

    def restart(self):
        self.stop()
        self.start()

    def _supervise(self):
        os.setsid()
        log = os.open(f"/var/log/{self._name}.log", os.O_WRONLY | os.O_CREAT | os.O_APPEND)
        for stream in (0, 1, 2):
            os.dup2(log, stream)
        while True:
            process = self._spawn()
            self._state.write_text(str(process.pid))
            if process.wait() in (0, -signal.SIGTERM, self._service.getint("SuccessExitStatus")):
                return
            print(f"systemctl: failed with status {process.returncode}", flush=True)
            time.sleep(self._service.getint("RestartSec"))

    def _spawn(self):
        user = self._service["User"]
        if name := self._service.get("StateDirectory"):
            Path("/var/lib", name).mkdir(int(self._service["StateDirectoryMode"], 8), exist_ok=True)
            shutil.chown(Path("/var/lib", name), user, user)
        arguments, variables = command_of(self._service)
        identity = {"user": user, "group": user, "extra_groups": []}
        return subprocess.Popen(arguments, env=variables, cwd="/", stdin=subprocess.DEVNULL, **identity)


if __name__ == "__main__":
    verb, unit = sys.argv[1], sys.argv[-1]
    if verb != "daemon-reload" and not unit.endswith(".timer"):
        getattr(Unit(unit), "start" if verb == "enable" else verb)()
