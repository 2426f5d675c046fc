"""Stops a test cluster's processes if the test process exits without doing so.

This is a separate program that is started with the cluster, and it defers its imports until it has to clean
up. It waits on its standard input, a pipe that closes when the test process exits for any reason, and then
cleans up whatever is left.

When the cluster stops normally, the test process ends the wait by writing a byte. Closing the pipe would not
be enough, because a forked child of the test process may still hold it open.
"""

from __future__ import annotations

import asyncio
import shutil
import sys
from pathlib import Path


def main(folder: Path) -> None:
    """Wait until the test process exits or signals that the cluster has stopped. If the cluster's directory
    (`folder`) still exists then, stop the cluster's processes and remove the directory.
    """
    sys.stdin.buffer.read(1)
    if not folder.exists():
        return
    from streamkeep_local.ending import stop_processes
    from streamkeep_local.store import ClusterStore

    asyncio.run(stop_processes(ClusterStore(folder, listed=False).read()))
    shutil.rmtree(folder)


if __name__ == "__main__":
    main(Path(sys.argv[1]))
