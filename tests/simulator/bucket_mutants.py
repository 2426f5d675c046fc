"""A folder bucket through power cuts, and the mistakes that this must expose."""

from pathlib import Path
from unittest.mock import patch

from streamkeep_common.seams import make_directories_durably
from streamkeep_common.seams.buckets.folder import FolderBucket
from tests.simulator.disk import SimDisk
from tests.simulator.mutant import Mutant
from tests.simulator.simulation import run_simulation

ROOT = Path("/archive")


def simulated_folder(simulation):
    machine, disk = simulation.machine("writer"), SimDisk(simulation.rng("disk"))
    make_directories_durably(disk, ROOT)
    seams = {"workers": machine.workers, "clock": machine.clock, "rng": machine.rng}
    return FolderBucket(f"file://{ROOT}", ROOT, disk=disk, **seams), disk


def after_power_cuts(seed):
    """Which acknowledged object a power cut took; empty = none."""

    async def story(simulation):
        bucket, disk = simulated_folder(simulation)
        for number in range(8):
            name, data = f"cluster/topic-{number // 2}/0/{number}.log", bytes([number + 1]) * 20_000
            if number % 4 == 2:  # as a writer leaves it that was killed
                disk.make_directories((ROOT / name).parent)
            await bucket.put(name, data)
            disk.power_cut()
            if not disk.exists(ROOT / name) or disk.read_file(ROOT / name) != data:
                return f"the acknowledged object {name} did not survive a power cut"
        return ""

    return run_simulation(seed, story)


def _write_without_sync(self, path, data):
    file = self._disk.open(path, create=True)
    file.append([data])
    file.close()


MUTANTS = (
    Mutant(
        "folder-without-fsync",
        "a folder acknowledges an object that is only in the page cache",
        lambda: patch.object(FolderBucket, "_write", _write_without_sync),
        after_power_cuts,
    ),
    Mutant(
        "folder-syncs-one-directory",
        "a folder syncs an object's directory, but not the new directories above it",
        lambda: patch.object(
            FolderBucket, "_sync_names", lambda self, path: self._disk.sync_directory(path.parent)
        ),
        after_power_cuts,
    ),
)
