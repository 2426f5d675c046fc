"""One broker on real ext4 and XFS, through power cuts, I/O errors, late mounts and full disks.

    python -m tests.trials.disks [FAULTS] [SEED]

Every partition has one replica, so nothing can hide a loss. After each fault, all writers must get on again
and every acknowledged record must be read back. The only exception is a log that the broker reports as
damaged when it restarts after an I/O error. PEER=release runs the servers of the last release, or of the
commit RELEASE. Needs root. Exit code 1 if a promise is broken.
"""

import asyncio
import logging
import os
import random
import shutil
import sys
import tempfile
from collections import Counter
from contextlib import suppress
from itertools import cycle
from pathlib import Path

from streamkeep import Admin, StreamkeepError
from streamkeep_common.tasks import cancel_and_wait
from streamkeep_proto.v1.broker_pb2 import ONLINE
from tests.bench.peers.release import unpack_release
from tests.support.processes.cluster import Cluster
from tests.trials.disks.volume import MAKE, PROGRAMS, Volume
from tests.trials.disks.writers import PARTITIONS, TOPICS, TRANSFERS, Writers

WITHIN_S = 60.0
BROKER_FLAGS = {"journal-bytes": "4MiB", "compaction-check-ms": "500", "disk-stall-ms": "60s"}
INSIDE = "STREAMKEEP_TRIAL_HAS_OWN_MOUNTS"


class BrokenPromiseError(Exception):
    pass


class Machine:
    """A broker, its volume and its writers. Each fault returns the topics that were reported as damaged."""

    def __init__(self, cluster, admin, volume, rng):
        self._broker, self._admin, self._volume, self._rng = cluster.brokers[1], admin, volume, rng
        self.writers = Writers(cluster.bootstrap, rng)

    async def power_cut(self):
        await self._lose_power()
        self._volume.mount()
        await self._broker.start()

    async def late_mount(self):
        await self._lose_power()
        await self._broker.start()
        await asyncio.sleep(self._rng.choice((0, 1, 6)))  # before or after its first checkpoint
        self._volume.mount()
        await asyncio.sleep(self._rng.choice((0, 2)))
        await self._broker.stop()
        await self._broker.start()

    async def full_disk(self):
        self._volume.fill()
        await self._until_refusing()
        if self._rng.random() < 0.5:
            await self.power_cut()
        await asyncio.sleep(1)
        self._volume.make_room()

    async def io_error(self):
        self._volume.exhaust_pool()
        await self._until_refusing()
        self._volume.extend_pool()
        await self._rng.choice((self._broker.stop, self._broker.kill))()
        if not self._volume.takes_writes():
            await self._remount()
        await self._broker.start()
        was_damaged = bool(await self.damaged_topics())  # ext4 cannot read the failed blocks until a remount
        if not was_damaged:
            await self.until_writers_get_on()
        await self._broker.stop()
        await self._remount()  # what was acknowledged from the page cache alone is gone now
        await self._broker.start()
        return was_damaged and await self.damaged_topics()

    async def _remount(self):
        await self._volume.unmount()
        self._volume.mount()

    async def _lose_power(self):
        self._broker.pause()
        self._volume.cut_power()
        await self._broker.kill()
        await self._volume.unmount()

    async def _directory(self):
        (directory,) = await self._admin.describe_log_dirs(1)
        return directory

    async def _until_refusing(self):
        async with asyncio.timeout(WITHIN_S):
            while (await self._directory()).state == ONLINE:
                await asyncio.sleep(0.1)

    async def damaged_topics(self):
        return {each.topic: each.damage for each in (await self._directory()).replicas if each.damage}

    async def until_writers_get_on(self):
        before = self.writers.counts
        with suppress(TimeoutError):
            async with asyncio.timeout(WITHIN_S):
                while not all(now > then + 2 for now, then in zip(self.writers.counts, before, strict=True)):
                    await asyncio.sleep(0.1)
                return
        reason = (await self._directory()).reason
        raise BrokenPromiseError(f"the writers stand at {self.writers.counts}, from {before}. {reason}")

    async def check(self, reported):
        topics = set(TOPICS)
        if reported:
            topics -= {*reported, TRANSFERS}  # a transaction may be unable to end
        elif damaged := await self.damaged_topics():
            raise BrokenPromiseError(f"logs are damaged although the disk reported no error: {damaged}")
        else:
            await self.until_writers_get_on()
        async with asyncio.timeout(WITHIN_S):
            if found := await self.writers.broken_promises(topics):
                raise BrokenPromiseError("; ".join(found))


FAULTS = (Machine.power_cut, Machine.late_mount, Machine.full_disk, Machine.power_cut, Machine.io_error)


async def one_machine(folder, file_system, faults, rng, seen):
    """Inflict the faults in turn, or until a log is reported as damaged."""
    with Volume(file_system, folder / "volume") as volume:
        flags = BROKER_FLAGS | {"data-dirs": str(volume.path / "data")}
        async with Cluster(folder, broker_flags=flags) as cluster, Admin(cluster.bootstrap) as admin:
            for topic, settings in TOPICS.items():
                await admin.create_topic(topic, partitions=PARTITIONS, settings=settings)
            machine = Machine(cluster, admin, volume, rng)
            tasks = [asyncio.create_task(each) for each in machine.writers.work()]
            try:
                await machine.until_writers_get_on()
                for fault in faults:
                    await asyncio.sleep(rng.uniform(1, 3))
                    seen[fault.__name__] += 1
                    print(f"{seen.total():>3} {file_system} {fault.__name__}", end=": ", flush=True)
                    await machine.check(reported := await fault(machine))
                    print(
                        f"reported {reported}" if reported else f"kept {sum(machine.writers.counts)} writes"
                    )
                    if reported:
                        return
            finally:
                await cancel_and_wait(*tasks)


async def run(folder, count, seed):
    rng, seen = random.Random(seed), Counter()
    for file_system in cycle(MAKE):
        if seen.total() == count:
            break
        own = Path(tempfile.mkdtemp(dir=folder))
        await one_machine(
            own, file_system, rng.sample(FAULTS, min(len(FAULTS), count - seen.total())), rng, seen
        )
    print(f"no acknowledged record was lost in silence through {dict(seen)}")


def main():
    count, seed = (int(each) for each in (*sys.argv[1:], *("50", "1")[len(sys.argv) - 1 :]))
    if sys.platform != "linux" or os.geteuid():
        raise SystemExit("this trial mounts loop devices, so it needs Linux and root")
    if missing := [each for each in PROGRAMS if not shutil.which(each)]:
        raise SystemExit(f"this trial needs {', '.join(missing)}: install util-linux, e2fsprogs and xfsprogs")
    if INSIDE not in os.environ:  # its mounts, and with them its loop devices, then end with its processes
        os.execvpe("unshare", ["unshare", "--mount", *sys.orig_argv], os.environ | {INSIDE: "1"})
    logging.disable(logging.ERROR)  # the writers would report every fault
    folder = Path(tempfile.mkdtemp(prefix="streamkeep-disks-"))
    if os.environ.get("PEER") == "release":
        os.environ |= unpack_release(folder)
    try:
        asyncio.run(run(folder, count, seed))
    except (BrokenPromiseError, StreamkeepError, TimeoutError) as error:
        print(f"FAILED: {error!r}\nThe servers' logs are in {folder}")
        return 1
    shutil.rmtree(folder)
    return 0


if __name__ == "__main__":
    sys.exit(main())
