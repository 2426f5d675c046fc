"""Installs what the machines are made of, once, into ~/.cache/streamkeep/machines: a Debian root and moto."""

import compileall
import os
import shutil
import subprocess
import sys
import sysconfig
from pathlib import Path

from streamkeep_local.xdg import base_directory
from tests.support.documents import ROOT
from tests.support.release import PACKAGES as SOURCES

CACHE = base_directory("XDG_CACHE_HOME", ".cache") / "streamkeep/machines"
DEBIAN, MOTO = CACHE / "bookworm", CACHE / "moto"
PROGRAMS = {
    "debootstrap": "debootstrap",
    "systemd-nspawn": "systemd-container",
    "ssh": "openssh-client",
    "ip": "iproute2",
    "curl": "curl",
    "gdb": "gdb",
}
BINDS = {ROOT: "/opt/checkout", sysconfig.get_path("purelib"): "/opt/packages"}
"""What every machine mounts in place of a download, so that it runs this checkout."""

_IN_DEBIAN = "systemd,systemd-sysv,dbus,openssh-server,python3,sudo,iproute2,procps,ca-certificates"
_DEBIANS_PYTHON = (3, 11)


def install():
    if sys.platform != "linux" or os.geteuid():
        raise SystemExit("this trial starts containers, so it needs Linux and root")
    if sys.version_info[:2] != _DEBIANS_PYTHON:
        raise SystemExit("the machines load this environment's packages, so it needs Debian 12's Python 3.11")
    os.environ["PATH"] += ":/usr/sbin:/sbin"
    if missing := [package for program, package in PROGRAMS.items() if not shutil.which(program)]:
        _run("apt-get", "update", "-q")
        _run("apt-get", "install", "-qy", "--no-install-recommends", *missing)
    CACHE.mkdir(parents=True, exist_ok=True)
    if not DEBIAN.exists():
        unfinished = DEBIAN.with_suffix(".part")
        _run("rm", "-rf", "--one-file-system", unfinished)
        options = ("--variant=minbase", f"--include={_IN_DEBIAN}")
        _run("unshare", "--mount", "debootstrap", *options, "bookworm", unfinished)
        unfinished.rename(DEBIAN)
    if not (MOTO / "bin/moto_server").exists():
        _run(sys.executable, "-m", "venv", MOTO)
        _run(MOTO / "bin/pip", "install", "-q", "moto[s3]>=5,<6", "flask", "flask-cors")
    for name in SOURCES:  # The machines cannot write there, and would compile at each start.
        compileall.compile_dir(ROOT / name, quiet=1)


def install_streamkeep(root):
    """Give a machine the guide's virtual environment."""
    _run("chroot", root, "/usr/bin/python3", "-m", "venv", "--without-pip", "/opt/streamkeep")
    use_sources(root, BINDS[ROOT])
    _, _, script = (Path(sys.prefix) / "bin/streamctl").read_text().partition("\n")
    (root / "opt/streamkeep/bin/streamctl").write_text(f"#!/opt/streamkeep/bin/python\n{script}")
    (root / "opt/streamkeep/bin/streamctl").chmod(0o755)


def use_sources(root, folder):
    """Make the programs that a machine starts from now on run the code in this folder of its own."""
    paths = [*(f"{folder}/{name}" for name in SOURCES), "/opt/packages"]
    (root / "opt/streamkeep/lib/python3.11/site-packages/checkout.pth").write_text("\n".join(paths))


def _run(*command):
    subprocess.run(list(map(str, command)), check=True)
