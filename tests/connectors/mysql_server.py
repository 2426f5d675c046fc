"""A real MySQL or MariaDB on a free loopback port, from `servers.sh mysql` or else from the PATH."""

import itertools
import os
import shutil
import subprocess
import tempfile
import time
from pathlib import Path

import pymysql

from tests.support.ports import reserve_port

SERVERS = Path(__file__).parents[2] / ".servers"
# Tests kill processes, never the machine, so the page cache is durable enough.
OPTIONS = ("--innodb-flush-log-at-trx-commit=2", "--sync-binlog=0", "--performance-schema=off")


class Database:
    def __init__(self, server, name):
        self.server = server
        self.name = name
        self.url = f"{server.kind}://root@127.0.0.1:{server.port}/{name}"

    def connect(self):
        port = self.server.port
        return pymysql.connect(
            host="127.0.0.1", port=port, user="root", database=self.name, autocommit=True, ssl_disabled=True
        )

    def sql(self, *statements):
        """Runs each in its own transaction, and returns the rows of the last."""
        with self.connect() as connection, connection.cursor() as cursor:
            for statement in statements:
                cursor.execute(statement)
            return list(cursor.fetchall())


class MysqlServer:
    """`kind` is "mysql" or "mariadb". The server's zone is Berlin's, which has summer time."""

    def __init__(self, kind, *options):
        self.kind = kind
        self.port = reserve_port()
        self.main = Database(self, "mysql")
        self._options = [*OPTIONS, *options, *(["--mysqlx=off"] if kind == "mysql" else [])]
        self._numbers = itertools.count()
        self._process = None

    def __enter__(self):
        self._folder = Path(tempfile.mkdtemp(prefix=f"streamkeep-{self.kind}-"))
        try:
            self._initialize()
            self.start()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_):
        if self._process is not None:
            self.kill()
        shutil.rmtree(self._folder)

    def create_database(self, options=""):
        name = f"db{next(self._numbers)}"
        self.main.sql(f"create database {name} {options}")
        return Database(self, name)

    def start(self):
        address = ["--bind-address=127.0.0.1", f"--port={self.port}", f"--socket={self._folder}/socket"]
        command = self._command(f"{self.kind}d", *address, *self._options)
        log = self._folder / "log"
        with log.open("w") as output:
            environment = os.environ | {"TZ": "CET-1CEST,M3.5.0,M10.5.0/3"}
            self._process = subprocess.Popen(command, stderr=output, env=environment)
        while "ready for connections" not in log.read_text():
            assert self._process.poll() is None, log.read_text()
            time.sleep(0.05)

    def kill(self):
        self._process.kill()
        self._process.wait()

    def _initialize(self):
        if self.kind == "mysql":
            command = self._command("mysqld", "--initialize-insecure")
        else:
            options = ("--auth-root-authentication-method=normal", "--skip-test-db", "--skip-name-resolve")
            command = self._command("mariadb-install-db", *options)
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stdout + done.stderr

    def _command(self, name, *arguments):
        program = shutil.which(name, path=SERVERS / self.kind / "bin") or shutil.which(name)
        if program is None:
            raise FileNotFoundError(f"{name} is not installed: run tests/connectors/servers.sh mysql")
        user = ["--user=root"] if os.getuid() == 0 else []
        return [program, "--no-defaults", f"--datadir={self._folder}/data", *user, *arguments]
