"""Shows the SDK's logged warnings to the user while a command is connected to a cluster."""

from __future__ import annotations

import logging
import math
import warnings
from collections.abc import Iterator
from contextlib import contextmanager

from streamctl.ui.output import note
from streamkeep_common.log_text import EscapingFormatter, log_to_stderr

SDK_LOGGER = "streamkeep"
OUTCOME = "failed: %s"
"""The suffix that identifies the SDK's log message about failed records.

That message is not shown, because the command reports the failure itself.
"""
QUIET_S = 60.0
"""How long a warning must have been absent before it is shown again."""


class Notes(logging.Handler):
    """A logging handler that shows the SDK's warnings on stderr, without repeats.

    Warnings with the same message template count as repeats, even if they concern different partitions.
    """

    def __init__(self) -> None:
        super().__init__(logging.WARNING)
        self._last_logged_s: dict[str, float] = {}

    def emit(self, record: logging.LogRecord) -> None:
        kind = str(record.msg)
        if kind.endswith(OUTCOME):
            return
        quiet_s = record.created - self._last_logged_s.get(kind, -math.inf)
        self._last_logged_s[kind] = record.created
        if quiet_s > QUIET_S:
            note(" ".join(record.getMessage().split()))


@contextmanager
def showing_sdk_warnings(*, is_debug: bool) -> Iterator[None]:
    """Show the SDK's logged warnings inside the `with` block. With `is_debug`, show all logging."""
    # UserWarnings are suppressed, because commands report the same problems in more detail.
    if is_debug:
        log_to_stderr(logging.DEBUG, "%(asctime)s %(name)s: %(message)s")
        yield
        return
    if logging.lastResort is not None:  # It prints the warnings of libraries and of the user's code.
        logging.lastResort.setFormatter(EscapingFormatter())
    logger, notes = logging.getLogger(SDK_LOGGER), Notes()
    logger.addHandler(notes)
    try:
        with warnings.catch_warnings():
            warnings.simplefilter("ignore", UserWarning)
            yield
    finally:
        logger.removeHandler(notes)
