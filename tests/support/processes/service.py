"""Ends a service as systemd does by default."""

from contextlib import suppress

import psutil


def terminate_all(pid):
    """Send SIGTERM to a process and to all its descendants."""
    main = psutil.Process(pid)
    for each in [main, *main.children(recursive=True)]:
        with suppress(psutil.NoSuchProcess):
            each.terminate()
