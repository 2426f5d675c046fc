"""Three machines as network namespaces, each with a name, a firewall and a disk that can be made slow.

The trial's own process is the clients' machine. It must be in private namespaces first (`isolate`), so that
no address, rule or mount touches the real machine, and the kernel ends every process when the trial ends.
"""

import os
import shutil
import struct
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path

from cryptography import x509

from streamkeep_local.certificates import Authority
from tests.trials.network.name_server import NameServer

NUMBERS = (1, 2, 3)
CLIENTS = 100
COORDINATOR_PORT, BROKER_PORT, RECORD_PORT, KAFKA_PORT = 7101, 7201, 7202, 9092
PACKAGES = {"nft": "nftables", "cc": "gcc"}

_INSIDE = "STREAMKEEP_TRIAL_HAS_OWN_NETWORK"
_UNSHARE = ("unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc")
_FIREWALL = """flush ruleset
table ip trial {{
    chain arriving {{
        type filter hook input priority 0
        iifname "lo" accept
        ct state new ct mark set {generation}
        {rules}
    }}
    chain leaving {{
        type filter hook output priority 0
        ct state new ct mark set {generation}
    }}
}}
"""


def host(number):
    return f"machine-{number}.test"


def ips(number):
    """Return a machine's first address, and the one to which it can move."""
    return f"192.0.2.{number}", f"192.0.2.{number + 10}"


def addresses(port):
    return ",".join(f"{host(number)}:{port}" for number in NUMBERS)


def is_isolated():
    return os.getpid() == 1 and _INSIDE in os.environ


def isolate(packages):
    """Start this program again in namespaces of its own, unless it is in them."""
    if is_isolated():
        return
    os.environ["PATH"] += ":/usr/sbin:/sbin"
    if sys.platform != "linux" or os.geteuid():
        raise SystemExit("this trial creates network namespaces, so it needs Linux and root")
    packages = {"unshare": "util-linux", "ip": "iproute2", **packages}
    if missing := [package for program, package in packages.items() if not shutil.which(program)]:
        raise SystemExit(f"this trial needs these packages: {', '.join(missing)}")
    os.execvpe("unshare", [*_UNSHARE, *sys.orig_argv], os.environ | {_INSIDE: "1"})


def _run(*command, text=None):
    subprocess.run(list(map(str, command)), input=text, text=True, check=True)


class Network:
    """Connects three network namespaces to a switch, and runs processes in them."""

    def __init__(self, folder):
        assert is_isolated(), "the machines must not be built in the real machine's network"
        self.folder = folder
        self._processes = []
        self._connect()

    def start(self, number, name, command, **options):
        """Start a process on a machine. Its stderr, and by default its stdout, go to NAME.log."""
        command = [*self._on(number), *command]
        with self.log(name).open("ab") as log:
            options = {"stdin": subprocess.DEVNULL, "stdout": log, "stderr": log, **options}
            self._processes.append(subprocess.Popen(command, start_new_session=True, **options))
        return self._processes[-1]

    def log(self, name):
        return self.folder / f"{name}.log"

    def close(self):
        for process in self._processes:
            process.kill()
        for process in self._processes:
            process.wait()

    def _on(self, number):
        return [] if number == CLIENTS else ["ip", "netns", "exec", f"m{number}"]

    def _connect(self):
        _run("mount", "--mkdir", "-t", "tmpfs", "none", "/run/netns")
        here = ["link set lo up", "link add switch address 02:00:00:00:00:64 up type bridge"]
        _run("ip", "-batch", "-", text="\n".join([*here, f"address add {ips(CLIENTS)[0]}/24 dev switch"]))
        for number in NUMBERS:
            here = [
                f"netns add m{number}",
                f"link add port{number} master switch up type veth peer name eth0 netns m{number}",
            ]
            there = ["link set lo up", "link set eth0 up", f"address add {ips(number)[0]}/24 dev eth0"]
            _run("ip", "-batch", "-", text="\n".join(here))
            _run("ip", "-n", f"m{number}", "-batch", "-", text="\n".join(there))


class Machines(Network):
    """Builds the network, and issues the certificates `server`, `admin` and one per machine into `folder`.

    The firewalls number their connections by `generation`, so that a rule can drop all that exist.
    """

    def __init__(self, folder):
        super().__init__(folder)
        self.generation = 0
        self._library = folder / "slow_flushes.so"
        _run("cc", "-shared", "-fPIC", "-o", self._library, Path(__file__).with_name("slow_flushes.c"))
        self._serve_names()
        self._issue_certificates()
        for number in NUMBERS:
            self._delay_file(number).touch()
        self.repair()

    def start(self, number, name, command, **options):
        if number != CLIENTS:
            slowed = (f"LD_PRELOAD={self._library}", f"FLUSH_DELAY_FILE={self._delay_file(number)}")
            command = ["env", *slowed, *command]
        return super().start(number, name, command, **options)

    def filter(self, number, *rules):
        """Replace the nftables rules for the packets that arrive at a machine."""
        script = _FIREWALL.format(generation=self.generation, rules="\n".join(rules))
        _run(*self._on(number), "nft", "-f", "-", text=script)

    def slow_down(self, number, seconds):
        """Add this much time to every flush on a machine."""
        with self._delay_file(number).open("r+b") as file:
            file.write(struct.pack("i", round(seconds * 1_000)))

    def certify(self, number, **options):
        """Replace a machine's certificate and key."""
        for path in Authority(self.folder).issue("machine", names=[x509.DNSName(host(number))], **options):
            path.replace(path.with_stem(f"machine-{number}"))

    @contextmanager
    def moving(self, number):
        """Take a machine's address and name away, and give it its other address afterwards."""
        old = self.name_server.ips.pop(host(number))
        _run(*self._on(number), "ip", "address", "delete", f"{old}/24", "dev", "eth0")
        yield
        (new,) = set(ips(number)) - {old}
        _run(*self._on(number), "ip", "address", "add", f"{new}/24", "dev", "eth0")
        self.name_server.ips[host(number)] = new

    def as_operator(self):
        """Return the start of a command that finds the machines without the name server."""
        hosts = self.folder / "hosts"
        hosts.write_text("".join(f"{ip} {name}\n" for name, ip in self.name_server.ips.items()))
        return ["unshare", "--mount", "sh", "-c", 'mount --bind "$0" /etc/hosts && exec "$@"', str(hosts)]

    def repair(self):
        for number in (*NUMBERS, CLIENTS):
            self.filter(number)
        for number in NUMBERS:
            self.slow_down(number, 0)

    def _delay_file(self, number):
        return self.folder / f"flush-delay-{number}"

    def _serve_names(self):
        own = ips(CLIENTS)[0]
        self.name_server = NameServer(own, {host(number): ips(number)[0] for number in NUMBERS})
        (self.folder / "resolv.conf").write_text(f"nameserver {own}\n")
        _run("mount", "--bind", self.folder / "resolv.conf", "/etc/resolv.conf")

    def _issue_certificates(self):
        authority = Authority(self.folder)
        for number in NUMBERS:
            self.certify(number)
        names = [x509.DNSName(host(number)) for number in NUMBERS]
        for certificate, key in (authority.issue("server", names=names), authority.issue("admin")):
            # Java wants the key and the certificate in one file.
            key.with_suffix(".pem").write_text(key.read_text() + certificate.read_text())
