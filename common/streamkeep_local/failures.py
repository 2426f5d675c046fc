"""Errors in starting or stopping a local cluster."""

from __future__ import annotations

LOG = "; its log"
"""The text in an error message that ends the reason and begins the reference to a log file. It lets that
reference be cut off, because the file may no longer exist when the error is shown.
"""


class LocalClusterError(Exception):
    """An error whose message tells the user what to do."""

    @property
    def reason(self) -> str:
        """The error message without its reference to the failed process's log file."""
        return str(self).partition(LOG)[0]


class StartTimeoutError(LocalClusterError, TimeoutError):
    """The cluster did not become ready in time, although it still might."""
