"""Structured logs: one line per event on stderr, as JSON or as text.

All code logs through the standard `logging` module, so that Streamkeep's and libraries' events have the same
format. Values passed as `extra` become named fields. This is the only importer of structlog.
"""

from __future__ import annotations

import json
import logging
import sys
from collections.abc import Callable
from datetime import UTC, datetime
from enum import Enum
from functools import partial
from typing import Any, Final, TextIO, cast

from streamkeep_common.log_text import escaped, traceback_text

_NOT_EXTRA: Final = {*vars(logging.makeLogRecord({})), "message", "asctime"}

_Render = Callable[[dict[str, Any]], str]


class LogFormat(Enum):
    JSON = "json"
    CONSOLE = "console"


def configure(
    *,
    level: str = "info",
    log_format: LogFormat = LogFormat.JSON,
    stream: TextIO | None = None,
    server: str = "",
) -> None:
    """Replace all log handlers with one that writes to `stream`, which defaults to stderr.

    `level` is the lowest level that is logged: debug, info, warning or error. If `server` is given, every
    event has it as a field, which tells apart the servers that share a stream.
    """
    out = sys.stderr if stream is None else stream
    handler = logging.StreamHandler(out)
    is_console = log_format is LogFormat.CONSOLE
    handler.setFormatter(
        _Formatter(_console_renderer(out) if is_console else partial(json.dumps, default=str), server)
    )
    root = logging.getLogger()
    root.handlers[:] = [handler]
    root.setLevel(level.upper())


class _Formatter(logging.Formatter):
    """Formats a log record as a structured event that starts with the time, level and logger name."""

    def __init__(self, render: _Render, server: str) -> None:
        super().__init__()
        self._render = render
        self._fields = {"server": server} if server else {}

    def format(self, record: logging.LogRecord) -> str:
        moment = datetime.fromtimestamp(record.created, UTC)
        event = {
            "timestamp": moment.isoformat(timespec="milliseconds").replace("+00:00", "Z"),
            "level": record.levelname.lower(),
            "logger": record.name,
            **self._fields,
            "event": record.getMessage(),
            **{name: value for name, value in vars(record).items() if name not in _NOT_EXTRA},
        }
        if record.exc_info:
            event["exception"] = traceback_text(record.exc_info[1])
        return self._render(event)


def _console_renderer(stream: TextIO) -> _Render:
    """Return a function that renders log events as text for a terminal.

    To save memory, structlog (1 MiB) is imported only here, and is kept from importing rich (4 MiB).
    """
    hides_rich = "rich" not in sys.modules
    if hides_rich:
        sys.modules["rich"] = cast(Any, None)
    from structlog.dev import ConsoleRenderer

    if hides_rich:
        del sys.modules["rich"]
    render = ConsoleRenderer(colors=stream.isatty())

    def render_escaped(event: dict[str, Any]) -> str:
        """Render an event with unprintable characters escaped.

        Events quote text from clients, which must not forge a line or control a terminal.
        """
        texts = {
            name: value for name, value in event.items() if isinstance(value, str) and name != "exception"
        }
        return render(None, "", event | {name: escaped(text) for name, text in texts.items()})

    return render_escaped
