"""A workstation, and three machines that it reaches with a stand-in for ssh.

Each machine has its own network, processes and mounts, with a private layer over /etc and an empty /var/lib.
So the install script runs unchanged, and the real machine gets no user, unit or file.
"""

import asyncio
import os
import shutil
import subprocess
import sys
from pathlib import Path
from shlex import quote

import psutil

from tests.support.documents import ROOT
from tests.trials.network.machines import NUMBERS, Network, ips

_SSH = """#!/bin/sh -e
init=$(cat {folder}/"${{1#root@}}.pid")
shift
exec nsenter --target "$init" --net --mount --pid env -i PATH=/run/bin:/usr/bin:/bin sh -c "$*"
"""
_BOOT = """
mkdir -p disk/etc disk/work disk/lib disk/opt disk/work-opt log
mount -t tmpfs -o mode=755 none /run
mount -t overlay -o lowerdir=/etc,upperdir=disk/etc,workdir=disk/work none /etc
mount -t overlay -o lowerdir=/opt,upperdir=disk/opt,workdir=disk/work-opt none /opt
mount --bind disk/lib /var/lib
mount --bind log /var/log
mount --bind ../shared /mnt
if [ ! -L disk/opt/streamkeep ]; then  # A new disk hides whatever the real machine has installed.
    rm -rf /etc/streamkeep /etc/systemd/system/streamkeep-* /opt/streamkeep
    ln -s {venv} /opt/streamkeep
fi
install -D ../systemctl /run/bin/systemctl
{expose}
echo up
exec sleep infinity
"""


def _expose(*paths):
    """Return commands after which the units' users can reach these paths, even inside root's home."""
    closed = {each for path in paths for each in path.parents if not each.stat().st_mode & 0o001}
    quoted = list(enumerate(quote(str(path)) for path in paths))
    return "\n".join(
        [
            *(f"mount --mkdir --bind {path} /run/exposed/{index}" for index, path in quoted),
            *(f"mount --mkdir -t tmpfs -o mode=755 none {quote(str(each))}" for each in sorted(closed)),
            *(f"mount --mkdir --bind /run/exposed/{index} {path}" for index, path in quoted),
        ]
    )


class Site(Network):
    """All machines mount the same /mnt. The logs of their units are in machine-N/log."""

    def __init__(self, folder):
        super().__init__(folder)
        self.cluster_folder = folder / "production"
        self.environment = {
            "HOME": str(folder),
            "PATH": f"{folder}/bin:{sys.prefix}/bin:{os.environ['PATH']}",
        }
        self._running = {}
        (folder / "shared/backups").mkdir(parents=True)
        (folder / "bin").mkdir()
        (folder / "bin/ssh").write_text(_SSH.format(folder=quote(str(folder))))
        (folder / "bin/ssh").chmod(0o755)
        systemctl = Path(__file__).with_name("systemctl.py").read_text()
        (folder / "systemctl").write_text(f"#!{sys.executable} -I\n{systemctl}")
        for number in NUMBERS:
            self.boot(number)

    def boot(self, number):
        """Start a machine on which Streamkeep is installed in /opt/streamkeep."""
        home = self.folder / f"machine-{number}"
        home.mkdir(exist_ok=True)
        script = _BOOT.format(venv=quote(sys.prefix), expose=_expose(Path(sys.base_prefix), ROOT))
        command = [
            "unshare",
            "--mount",
            "--pid",
            "--fork",
            "--kill-child",
            "--mount-proc",
            "sh",
            "-ec",
            script,
        ]
        process = self.start(number, home.name, command, cwd=home, stdout=subprocess.PIPE)
        assert process.stdout.readline() == b"up\n", self.log(home.name).read_text()
        (init,) = psutil.Process(process.pid).children()
        self._running[number] = process, init
        (self.folder / f"{ips(number)[0]}.pid").write_text(str(init.pid))

    def crash(self, number):
        """Kill all of a machine's processes."""
        process, init = self._running.pop(number)
        (self.folder / f"{ips(number)[0]}.pid").unlink()
        init.kill()
        process.wait()

    def destroy(self, number):
        self.crash(number)
        shutil.rmtree(self.folder / f"machine-{number}/disk")

    async def begin(self, line):
        """Start a command on the workstation."""
        pipes = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
        return await asyncio.create_subprocess_exec(
            "bash", "-eo", "pipefail", "-c", line, cwd=self.folder, env=self.environment, **pipes
        )

    async def run(self, line):
        """Run a command on the workstation, add it to transcript.log, and return its stdout."""
        process = await self.begin(line)
        stdout, stderr = map(bytes.decode, await asyncio.wait_for(process.communicate(), 600))
        with self.log("transcript").open("a") as transcript:
            transcript.write(f"$ {line}\n{stdout}{stderr}")
        assert process.returncode == 0, f"`{line}` exited with {process.returncode}:\n{stdout}{stderr}"
        return stdout

    async def ssh(self, number, line):
        return await self.run(f"ssh root@{ips(number)[0]} {quote(line)}")
