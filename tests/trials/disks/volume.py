"""A real file system on a loop device, and what can happen to it. Needs root, and mounts of its own."""

import asyncio
import fcntl
import os
import struct
import subprocess
from contextlib import suppress

from streamkeep_common.platforms import flush_directory

IMAGE_BYTES = 320 << 20
"""XFS needs 300 MiB."""

MAKE = {
    "ext4": ("mkfs.ext4", "-q", "-b", "4096", "-E", "lazy_itable_init=0,lazy_journal_init=0"),
    "xfs": ("mkfs.xfs", "-q"),
}
PROGRAMS = ("unshare", "mount", "umount", "fstrim", *(each[0] for each in MAKE.values()))

_SHUT_DOWN, _WITHOUT_FLUSHING = 0x8004587D, 2
"""The ioctl with which xfstests imitates a power cut. It is the same for ext4 and XFS."""


def run(*words):
    subprocess.run(words, check=True)


def take_all_space(path):
    """Create a file that leaves its file system no free block."""
    with path.open("ab", buffering=0) as file:
        size, step = 0, IMAGE_BYTES
        while step >= 4096:
            try:
                os.posix_fallocate(file.fileno(), size, step)
                size += step
            except OSError:
                step //= 2


class Volume:
    """It is thinly provisioned from a pool in memory. The kernel frees the loop device at each unmount."""

    def __init__(self, file_system, path):
        self.path = path
        self._file_system = file_system
        self._pool = path.with_name("pool")
        self._image = self._pool / "image"

    def __enter__(self):
        self.path.mkdir()
        self._pool.mkdir()
        run("mount", "-t", "tmpfs", "-o", f"size={IMAGE_BYTES + (8 << 20)}", "none", self._pool)
        self._image.touch()
        os.truncate(self._image, IMAGE_BYTES)
        run(*MAKE[self._file_system], self._image)
        with self._image.open("r+b") as file:  # `fstrim` then leaves holes only where no metadata is
            os.posix_fallocate(file.fileno(), 0, IMAGE_BYTES)
        self.mount()
        run("fstrim", self.path)
        return self

    def __exit__(self, *_):
        for each in (self.path, self._pool):
            if each.is_mount():
                run("umount", "--lazy", each)

    def mount(self):
        run("mount", "-o", "loop", self._image, self.path)

    async def unmount(self):
        """Waits for a killed broker's compaction child, which may still have files open."""
        for _ in range(100):
            with suppress(subprocess.CalledProcessError):
                return run("umount", "--quiet", self.path)
            await asyncio.sleep(0.1)
        return run("umount", self.path)

    def cut_power(self):
        """Lose everything that is not on the device yet. Every later call fails until an unmount."""
        descriptor = os.open(self.path, os.O_RDONLY)
        try:
            fcntl.ioctl(descriptor, _SHUT_DOWN, struct.pack("I", _WITHOUT_FLUSHING))
        finally:
            os.close(descriptor)

    def exhaust_pool(self):
        """From now on, writing back a new block fails."""
        run("fstrim", self.path)
        take_all_space(self._pool / "other")

    def extend_pool(self):
        (self._pool / "other").unlink()

    def fill(self):
        with suppress(OSError):  # there may be no room even for the name
            take_all_space(self.path / "other")

    def make_room(self):
        (self.path / "other").unlink(missing_ok=True)

    def takes_writes(self):
        """After an error in its metadata, a file system refuses writes until it is mounted again."""
        try:
            (self.path / "probe").write_bytes(b"x")
            flush_directory(self.path)
        except OSError:
            return False
        return True
