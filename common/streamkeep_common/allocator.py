"""Makes the C library keep freed memory for the next batch instead of returning it to the system.

By default, glibc returns every freed block of 128 KiB or more, so each large batch causes new page faults.
This module allocates and frees one very large block. glibc then raises its threshold to that block's size,
and keeps up to twice as much free memory (mallopt(3), M_MMAP_THRESHOLD). Other C libraries are unaffected.
"""

from __future__ import annotations

from streamkeep_common.limits import MIB

_THRESHOLD_BYTES = 16 * MIB


def keep_freed_memory() -> None:
    """Make glibc keep up to 32 MiB of freed memory for reuse. Call it once per process."""
    # glibc keeps twice the size of the largest block freed. This untouched block uses no physical memory.
    bytes(_THRESHOLD_BYTES)
