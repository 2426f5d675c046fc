"""A workstation, and three machines that it reaches with ssh.

Each machine is a container of systemd-nspawn, which boots Debian's systemd in one of the trial's network
namespaces. Its disk is a layer over the cached root, so the real machine gets no user, unit or file.
"""

import asyncio
import os
import shutil
import subprocess
import sys
from pathlib import Path
from shlex import quote
from uuid import uuid4

import psutil

from tests.support.waiting import eventually
from tests.trials.machines import images
from tests.trials.network.machines import Network, ips

_SSH = """#!/bin/sh
exec {ssh} -F none -i {key} -o BatchMode=yes -o ConnectTimeout=10 -o LogLevel=ERROR \\
    -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null "$@"
"""
_IN_CGROUP = 'echo $$ > "$0/cgroup.procs" && exec "$@"'
_FIRE_AT_ONCE = "[Timer]\nOnActiveSec=1\nAccuracySec=1\nRandomizedDelaySec=0\n"
_OWN_KERNEL = "[Service]\nBindReadOnlyPaths=/etc/boot-id:/proc/sys/kernel/random/boot_id\n"
"""A unit's sandbox uncovers the real boot id, so all brokers would seem to share one endless boot."""


def _run(*command):
    subprocess.run(list(map(str, command)), check=True)


def _own_cgroup():
    """Return the trial's cgroup, under which each machine gets one. The mounts are the trial's own."""
    _run("mount", "-t", "cgroup2", "none", "/sys/fs/cgroup")
    (path,) = (it[3:] for it in Path("/proc/self/cgroup").read_text().splitlines() if it.startswith("0::"))
    return Path(f"/sys/fs/cgroup{path}")


class Site(Network):
    """All machines mount the same /mnt. `journalctl -D machine-N/journal/*` shows a machine's logs."""

    def __init__(self, folder):
        _run("mount", "-t", "tmpfs", "none", "/run")  # for the locks of systemd-nspawn
        super().__init__(folder)
        self.cluster_folder = folder / "production"
        self.environment = {
            "HOME": str(folder),
            "PATH": f"{folder}/bin:{sys.prefix}/bin:{os.environ['PATH']}",
        }
        self._running = {}
        self._cgroups = _own_cgroup()
        for name in ("shared/backups", "shared/vault", "bin"):
            (folder / name).mkdir(parents=True)
        _run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", folder / "ssh-key")
        (folder / "bin/ssh").write_text(_SSH.format(ssh=shutil.which("ssh"), key=quote(f"{folder}/ssh-key")))
        (folder / "bin/ssh").chmod(0o755)

    async def boot(self, number):
        """Start a machine on which Streamkeep is installed in /opt/streamkeep, and wait for its ssh."""
        home = self.folder / f"machine-{number}"
        if not (home / "disk").exists():
            self._install(home)
        (home / "root/etc/boot-id").write_text(f"{uuid4()}\n")
        binds = [f"--bind-ro={source}:{target}" for source, target in images.BINDS.items()]
        binds += [f"--bind={self.folder}/shared:/mnt", f"--bind={home}/journal:/var/log/journal"]
        command = [
            *("systemd-nspawn", "--boot", f"--directory={home}/root", f"--machine={home.name}", *binds),
            f"--network-namespace-path=/run/netns/m{number}",
            *("--register=no", "--keep-unit", "--link-journal=no", "--resolv-conf=off", "--console=pipe"),
        ]
        self._cgroup(number).mkdir()
        with self.log(home.name).open("ab") as log:
            self._running[number] = await asyncio.to_thread(
                subprocess.Popen,
                ["sh", "-c", _IN_CGROUP, self._cgroup(number), *command],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )
        await eventually(lambda: self.ssh(number, "true"), 60)

    def _install(self, home):
        for name in ("disk/files", "disk/work", "root", "journal"):
            (home / name).mkdir(parents=True, exist_ok=True)
        layers = f"lowerdir={images.DEBIAN},upperdir={home}/disk/files,workdir={home}/disk/work"
        _run("mount", "-t", "overlay", "-o", layers, "none", home / "root")
        images.install_streamkeep(home / "root")
        overrides = home / "root/usr/lib/systemd/system/streamkeep-broker.service.d"
        overrides.mkdir()
        (overrides / "kernel.conf").write_text(_OWN_KERNEL)
        (home / "root/root/.ssh").mkdir(exist_ok=True)
        shutil.copy(self.folder / "ssh-key.pub", home / "root/root/.ssh/authorized_keys")

    def _cgroup(self, number):
        return self._cgroups / f"{self.folder.name}-{number}"

    async def shut_down(self, number):
        self._running[number].terminate()  # systemd-nspawn passes this on as a request to power off.
        await asyncio.to_thread(self._running[number].wait, 120)
        self.crash(number)

    def crash(self, number):
        """Kill all of a machine's processes."""
        process = self._running.pop(number)
        if process.poll() is None:
            for init in psutil.Process(process.pid).children():
                init.kill()
        process.wait()
        for path, _, _ in os.walk(self._cgroup(number), topdown=False):
            Path(path).rmdir()

    def destroy(self, number):
        self.crash(number)
        _run("umount", self.folder / f"machine-{number}/root")
        shutil.rmtree(self.folder / f"machine-{number}/disk")

    def close(self):
        for number in list(self._running):
            self.crash(number)
            _run("umount", self.folder / f"machine-{number}/root")
        super().close()

    async def fire(self, number, name):
        """Bring a timer forward, wait for its service, and return whether that has succeeded."""
        unit = f"streamkeep-{name}"
        override = f"/run/systemd/system/{unit}.timer.d"

        async def state():
            properties = "ActiveState,InactiveEnterTimestampMonotonic,Result"
            shown = await self.ssh(number, f"systemctl show --property={properties} {unit}.service")
            return dict(line.split("=", 1) for line in shown.splitlines())

        async def result_after(before):
            found = await state()
            assert found["ActiveState"] in ("inactive", "failed"), f"{unit} is still running"
            assert found["InactiveEnterTimestampMonotonic"] != before, f"{unit} has not run"
            return found

        before = (await eventually(lambda: result_after(None)))["InactiveEnterTimestampMonotonic"]
        await self.ssh(
            number,
            f"systemctl is-active {unit}.timer && mkdir -p {override} && "
            f"echo {quote(_FIRE_AT_ONCE)} > {override}/now.conf && "
            f"systemctl daemon-reload && systemctl restart {unit}.timer",
        )
        result = (await eventually(lambda: result_after(before)))["Result"]
        await self.ssh(number, f"rm -r {override} && systemctl daemon-reload && journalctl -n 15 -u {unit}")
        return result == "success"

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

    async def follow(self, *blocks):
        return [await self.run(line) for block in blocks for line in block]
