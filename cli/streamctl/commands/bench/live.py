"""A benchmark's progress line, updated once per second on a terminal."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass

from streamctl.ui.progress import status_line

_MIB = 1 << 20


@dataclass
class Progress:
    """The records and bytes that a benchmark has processed. `total` is the expected record count, or 0."""

    records: int = 0
    size_bytes: int = 0
    total: int = 0


@asynccontextmanager
async def live_line(progress: Progress) -> AsyncIterator[None]:
    """Show the progress line while the block runs, and clear it afterwards."""
    with status_line() as show:
        drawing = asyncio.create_task(_draw(progress, show))
        try:
            yield
        finally:
            drawing.cancel()


async def _draw(progress: Progress, show: Callable[[str], None]) -> None:
    loop = asyncio.get_running_loop()
    before, before_s = Progress(), loop.time()
    while True:
        await asyncio.sleep(1)
        now_s = loop.time()
        show(line(progress, before, now_s - before_s))
        before, before_s = Progress(progress.records, progress.size_bytes), now_s


def line(now: Progress, before: Progress, seconds: float) -> str:
    """Format a line such as `1,234,567 records  98,765 records/s  9.4 MiB/s  12 %`."""
    rate = (now.records - before.records) / seconds
    mib_rate = (now.size_bytes - before.size_bytes) / _MIB / seconds
    share = f"  {now.records * 100 // now.total} %" if now.total else ""
    return f"{now.records:,} records  {rate:,.0f} records/s  {mib_rate:.1f} MiB/s{share}"
