"""Escapes log text before it is written to a terminal.

Log messages quote text from clients and records, which must not be able to forge a log line or send a control
sequence.
"""

from __future__ import annotations

import logging
import traceback


class EscapingFormatter(logging.Formatter):
    """A log formatter that escapes unprintable characters and indents a message's continuation lines.

    The indentation keeps those lines from being mistaken for another event.
    """

    def format(self, record: logging.LogRecord) -> str:
        return "\n  ".join(map(escaped, super().format(record).split("\n")))


def log_to_stderr(level: int, line_format: str) -> None:
    """Log to stderr. Like `logging.basicConfig`, do nothing if the root logger already has a handler."""
    handler = logging.StreamHandler()
    handler.setFormatter(EscapingFormatter(line_format))
    logging.basicConfig(level=level, handlers=[handler])


def traceback_text(error: BaseException | None) -> str:
    """Format a traceback, keeping each exception's message on one line even if it contains line breaks."""
    lines = []
    for part in traceback.format_exception(error):
        is_message = not part.startswith((" ", "\n"))
        text = part.removesuffix("\n")
        lines += [text] if is_message else text.split("\n")
    return "\n".join(map(escaped, lines))


def escaped(text: str) -> str:
    """Return the text with each unprintable character escaped as in a Python literal."""
    if text.isprintable():
        return text
    return "".join(each if each.isprintable() else ascii(each)[1:-1] for each in text)
