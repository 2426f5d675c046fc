"""The errors in the results of tasks that have failed without running. Django has no other status."""


class TaskCancelledError(Exception):
    """The task was cancelled before it started."""


class TaskNotSentError(Exception):
    """The task's row was committed, but the cluster has not confirmed its job."""
