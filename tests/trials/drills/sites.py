"""One secured cluster of a drill: its servers, their directories, and its bucket."""

import shutil
import signal
from collections import defaultdict
from functools import partial

from streamkeep import StreamkeepError, Tls
from streamkeep.blocking import Admin
from tests.support.ports import reserve_address, reserve_port
from tests.trials.drills.programs import PATIENCE_S, wait_for

SECURED = {
    "authentication": "certificate,scram",
    "broker-principals": "User:broker",
    "coordinator-principals": "User:coordinator",
    "authorizer": "acl",
    "super-users": "User:admin",
    "metrics-listen": "",
}
# Retention and compaction act at once, and a busy machine causes no failover.
COORDINATOR = {"session-timeout-ms": "30s", "heartbeat-interval-ms": "1s", "default-partitions": 2}
BROKER = {
    "retention-check-ms": "1s",
    "compaction-check-ms": "2s",
    "journal-bytes": "1MiB",
    "disk-stall-ms": "60s",
    "replica-lag-ms": "30s",
    "group-grace-ms": "5s",
    "listeners.kafka.protocol": "kafka",
}


def tls_files(home, user):
    """Return the keyword arguments of `Tls`."""
    files = {"ca_file": "ca.crt", "certificate_file": f"{user}.crt", "key_file": f"{user}.key"}
    return {option: str(home / "tls" / name) for option, name in files.items()}


def kafka_options(home, user, bootstrap):
    files = tls_files(home, user)
    return {
        "bootstrap.servers": bootstrap,
        "security.protocol": "SSL",
        "ssl.ca.location": files["ca_file"],
        "ssl.certificate.location": files["certificate_file"],
        "ssl.key.location": files["key_file"],
    }


class Site:
    """Servers are named like "broker-2". Their addresses outlive the cluster, as names in DNS would."""

    def __init__(self, name, home, programs, brokers, coordinator_flags):
        self.name = name
        self.folder = home / name
        self.bucket = self.folder / "bucket"
        self.brokers = broker_names(brokers)
        self.address = defaultdict(reserve_address)
        self.bootstrap = self.address["coordinator-1"]
        self._record_ports = defaultdict(reserve_port)
        self._home, self._programs, self.coordinator_flags = home, programs, coordinator_flags
        self._running = {}

    @property
    def servers(self):
        return ["coordinator-1", *self.brokers]

    @property
    def kafka_bootstrap(self):
        return ",".join(self.address[each, "kafka"] for each in self.brokers)

    def connect(self, kind=Admin, user="admin", **options):
        return kind(self.bootstrap, tls=Tls(**tls_files(self._home, user)), **options)

    def start(self, *servers):
        """Start these servers, or all, and wait until the brokers among them have registered."""
        servers = servers or self.servers
        for role in ("coordinator", "broker"):
            names = [each for each in servers if each.startswith(role)]
            for name in names:
                self._running[name] = self._programs.start(
                    f"{self.name}-{name}", f"streamkeep_{role}", self._words(name)
                )
            for name in names:
                self._running[name].wait_until_ready()
        if brokers := {number_of(each) for each in servers if each.startswith("broker")}:
            with self.connect(request_timeout_ms=PATIENCE_S * 1_000) as admin:
                wait_for(partial(_have_registered, admin, brokers), f"the brokers of the {self.name}")

    def stop(self, *servers, number=signal.SIGTERM):
        for name in servers or sorted(self._running):  # The brokers come first.
            self._running.pop(name).stop(number)

    def kill(self, *servers):
        self.stop(*servers, number=signal.SIGKILL)

    def add_broker(self):
        self.brokers.append(f"broker-{number_of(self.brokers[-1]) + 1}")
        shutil.rmtree(self.folder / self.brokers[-1], ignore_errors=True)
        self.start(self.brokers[-1])

    def erase(self, *servers):
        for name in servers:
            shutil.rmtree(self.folder / name)

    def copy(self, servers, source, destination):
        """Copy the servers' directories from one folder to another, replacing those that are there."""
        for name in servers:
            shutil.rmtree(destination / name, ignore_errors=True)
            shutil.copytree(source / name, destination / name)

    def lose(self):
        """Destroy the servers with their disks and the bucket."""
        self.kill()
        shutil.rmtree(self.folder)

    def _words(self, name):
        role = name.partition("-")[0]
        flags = {"id": number_of(name), "listen": self.address[name], **SECURED}
        flags |= {f"tls-{key.replace('_', '-')}": path for key, path in tls_files(self._home, role).items()}
        if role == "broker":
            flags |= BROKER | {"data-dirs": self.folder / name, "coordinators": self.bootstrap}
            flags["record-port"] = self._record_ports[name]
            flags["listeners.kafka.listen"] = self.address[name, "kafka"]
        else:
            flags |= COORDINATOR | self.coordinator_flags | {"data-dir": self.folder / name}
            if not self._running:
                flags["initial-members"] = number_of(name)
        return [word for key, value in flags.items() for word in (f"--{key}", value)]


def broker_names(count):
    return [f"broker-{number}" for number in range(1, count + 1)]


def number_of(server):
    return int(server.rpartition("-")[2])


def _have_registered(admin, brokers):
    try:
        return brokers <= {each.broker_id for each in admin.describe_cluster().brokers if not each.fenced}
    except StreamkeepError:
        return False
