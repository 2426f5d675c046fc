"""Shows the SDK's logged warnings to the user while a command is connected to a cluster."""

from __future__ import annotations

import logging
import warnings
from collections import OrderedDict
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
"""How long after a warning was shown its repeats are left out."""
_RETRYING_LOGGERS = ("streamkeep.producer.sender", "streamkeep._cluster.", "streamkeep.admin.")
"""They report one fault of the cluster for each partition or attempt, so only templates are compared."""


class Notes(logging.Handler):
    """A logging handler that shows each of the SDK's warnings on stderr, and a lasting one once a minute."""

    def __init__(self) -> None:
        super().__init__(logging.WARNING)
        self._shown_s: OrderedDict[str, float] = OrderedDict()
        """When the recent warnings were shown, oldest first."""

    def emit(self, record: logging.LogRecord) -> None:
        template = str(record.msg)
        if template.endswith(OUTCOME):
            return
        while self._shown_s and abs(record.created - next(iter(self._shown_s.values()))) > QUIET_S:
            self._shown_s.popitem(last=False)
        text = " ".join(record.getMessage().split())
        identity = template if record.name.startswith(_RETRYING_LOGGERS) else text
        if identity not in self._shown_s:
            self._shown_s[identity] = record.created
            note(text)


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
