"""Errors in starting or stopping a local cluster."""

from __future__ import annotations

LOG = "; its log"
"""The words that introduce a log file's path in an error message, as in "...; its log is PATH".

`LocalClusterError.reason` drops the message from these words on, for cases where the file may no longer
exist.
"""


class LocalClusterError(Exception):
    """A local cluster could not be started, stopped or inspected. The message is written for the user."""

    @property
    def reason(self) -> str:
        """The error message without its reference to the failed process's log file."""
        return str(self).partition(LOG)[0]


class StartTimeoutError(LocalClusterError, TimeoutError):
    """A process has stopped making progress before it became ready."""


class KillTimeoutError(LocalClusterError, TimeoutError):
    """A process has not exited, although it was sent SIGKILL."""


class ClusterBusyError(LocalClusterError):
    """Another command is starting or stopping processes of the cluster."""
