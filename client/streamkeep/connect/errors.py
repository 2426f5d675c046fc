"""The errors that a connector raises to tell the runtime how to proceed."""

# ruff: noqa: N818 - they read as outcomes: `raise Rejected(...)`

from __future__ import annotations


class Rejected(Exception):
    """Raised by a sink or a transform for records that can never be written. They go to the dead-letter
    topic, and the sink is called again without them.

    `indexes` are their positions in the list that the sink was given. Without indexes, the runtime finds the
    records by bisecting the list.
    """

    def __init__(self, why: str, *indexes: int) -> None:
        super().__init__(why)
        self.indexes = indexes


class Unavailable(Exception):
    """Raised when the external system cannot be used now and no record is at fault. The task restarts after
    an exponential backoff of at least `retry_after_s`. `OSError`, including timeouts, has the same effect."""

    def __init__(self, why: str, *, retry_after_s: float = 0) -> None:
        super().__init__(why)
        self.retry_after_s = retry_after_s


class TooSlow(Unavailable):
    """Raised by a sink whose write had no effect because it was too slow or too large. It then gets fewer
    records."""


class Refused(Exception):
    """Raised when retrying cannot help, as with a wrong setting. The task stops until the connector is
    changed or restarted. The message should say what to do."""


def rewrite_advice(sink: str) -> str:
    """Return the end of a sentence that says how to make a sink write all its records again."""
    return (
        f"stop the sink, empty its tables or folders, and run `streamctl connect offsets {sink} --reset` "
        "(with its file instead of its name if `connect run` started it), provided that its topics still "
        "have all the rows"
    )


def split_field(field: str, alias: str, place: str, sink: str, preparation: str = "") -> Refused:
    """Return the error for a field whose values were stored under two names before an alias joined them."""
    return Refused(
        f"the field {field!r} got the alias {alias!r} after it was renamed, so {place} has its values under "
        f"two names. To join them, {rewrite_advice(sink)}.{preparation} Otherwise register a version without "
        "the alias, and query both names"
    )
