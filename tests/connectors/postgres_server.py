"""A real PostgreSQL on a free loopback port, which tests may kill, restart and replicate.

POSTGRES_BIN names the folder of the programs. The default is the newest version that `servers.sh` installs.
"""

import contextlib
import itertools
import os
import pwd
import shutil
import signal
import subprocess
import tempfile
import time
from pathlib import Path

import psycopg

from tests.support.ports import reserve_port

NEWEST = Path(__file__).parents[2] / ".servers/postgresql/bin"
PASSWORD = "test-password"
SETTINGS = {
    "listen_addresses": "127.0.0.1",
    "unix_socket_directories": "",
    "wal_level": "logical",
    "shared_buffers": "32MB",
    "dynamic_shared_memory_type": "mmap",
    # Tests kill processes, never the machine, so the page cache is durable enough.
    "fsync": "off",
}


def default_programs():
    if chosen := os.environ.get("POSTGRES_BIN"):
        return Path(chosen).resolve()
    if (NEWEST / "postgres").exists():
        return NEWEST.resolve()
    raise FileNotFoundError("PostgreSQL is not installed: run tests/connectors/servers.sh")


class Database:
    def __init__(self, server, name):
        self.server = server
        self.name = name
        self.url = self.url_of("postgres")

    def url_of(self, user, password=PASSWORD):
        return f"postgresql://{user}:{password}@127.0.0.1:{self.server.port}/{self.name}"

    def connect(self):
        return psycopg.connect(self.url, autocommit=True, client_encoding="UTF8")

    def sql(self, *statements):
        """Runs each in its own transaction, and returns the rows of the last."""
        with self.connect() as connection:
            for statement in statements:
                cursor = connection.execute(statement)
            return cursor.fetchall() if cursor.description else None

    @property
    def version(self):
        return int(self.value("show server_version_num")) // 10_000

    def value(self, query):
        return self.sql(query)[0][0]


class PostgresServer:
    def __init__(self, programs=None, *, standby_of=None, **settings):
        self.programs = programs or default_programs()
        self.port = reserve_port()
        self.main = Database(self, "postgres")
        self._settings = SETTINGS | settings | {"port": self.port}
        self._primary = standby_of
        self._numbers = itertools.count()
        self._account = {}
        self._process = None

    def __enter__(self):
        # Not pytest's tmp_path, which only its owner may enter.
        self._folder = Path(tempfile.mkdtemp(prefix="streamkeep-postgres-"))
        try:
            if os.getuid() == 0:
                self._run_as_nobody()
            self._initialize()
            self.start()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_):
        if self._process is not None:
            self.stop(signal.SIGQUIT)
        shutil.rmtree(self._folder)

    def create_database(self, options=""):
        name = f"db{next(self._numbers)}"
        self.main.sql(f"create database {name} {options}")
        return Database(self, name)

    def start(self):
        flags = [f"--{name}={value}" for name, value in self._settings.items()]
        command = [self.programs / "postgres", "-D", "data", *flags]
        log = self._folder / "log"
        with log.open("a") as output:
            self._process = subprocess.Popen(command, cwd=self._folder, stderr=output, **self._account)
        while psycopg.pq.PGconn.ping(self.main.url.encode()) != psycopg.pq.Ping.OK:
            assert self._process.poll() is None, log.read_text()
            time.sleep(0.02)

    def stop(self, how=signal.SIGINT):
        self._process.send_signal(how)
        self._process.wait(30)

    def kill(self):
        """SIGKILL for the postmaster and all its children."""
        self._process.send_signal(signal.SIGSTOP)
        children = [pid for pid, parent in _live_processes().items() if parent == self._process.pid]
        for pid in children:
            os.kill(pid, signal.SIGKILL)
        self.stop(signal.SIGKILL)
        while _live_processes().keys() & children:
            time.sleep(0.02)

    def _run_as_nobody(self):
        """PostgreSQL refuses to run as root."""
        nobody = pwd.getpwnam("nobody")
        self._account = {"user": nobody.pw_uid, "group": nobody.pw_gid, "extra_groups": []}
        os.chown(self._folder, nobody.pw_uid, nobody.pw_gid)

    def _initialize(self):
        if self._primary:
            self._run("pg_basebackup", "-d", self._primary.main.url, "-RCS", "standby", "--checkpoint=fast")
            return
        password = self._folder / "password"
        password.write_text(PASSWORD)
        password.chmod(0o644)
        login = ["--username=postgres", "--auth=password", "--pwfile=password"]
        self._run("initdb", *login, "--encoding=UTF8", "--locale=C", "--wal-segsize=1")

    def _run(self, program, *arguments):
        command = [self.programs / program, "-D", "data", "--no-sync", *arguments]
        done = subprocess.run(command, cwd=self._folder, capture_output=True, check=False, **self._account)
        assert done.returncode == 0, done.stderr.decode()


def _live_processes():
    """The parent of each process that is not a zombie."""
    parents = {}
    for stat in Path("/proc").glob("[0-9]*/stat"):
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            state, parent = stat.read_text().rpartition(")")[2].split()[:2]
            if state != "Z":
                parents[int(stat.parent.name)] = int(parent)
    return parents
