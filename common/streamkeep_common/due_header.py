"""Reads a job's due time from its header. This module performs no I/O."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from datetime import UTC, datetime, timedelta

from streamkeep_common.queues import DUE_HEADER

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_MS = timedelta(milliseconds=1)
SECONDS_OF_OUR_TIME = range(10**9, 10**10)
_MAX_DIGITS = 19
_MAX_TEXT_BYTES = 40


def due_of(headers: Iterable[tuple[str, bytes | None]]) -> int | None:
    """Return the due time in a record's headers, if any. The last counts. Raises ValueError if malformed."""
    text = None
    for name, value in headers:
        if name == DUE_HEADER:
            text = value or b""
    return None if text is None else _parse(text)


def _parse(text: bytes) -> int:
    if text.isdigit() and len(text) <= _MAX_DIGITS:
        if (due_ms := int(text)) in SECONDS_OF_OUR_TIME:
            raise ValueError(f"the header {DUE_HEADER} is {due_ms}, which seems to be in seconds, not in ms")
        return due_ms
    if len(text) <= _MAX_TEXT_BYTES:
        with suppress(ValueError):
            if (time := datetime.fromisoformat(text.decode("ascii"))).tzinfo is not None:
                return ms_of(time)
    raise ValueError(
        f"the header {DUE_HEADER} must be ms since 1970-01-01 UTC, or a time with an offset such as "
        f"2030-01-31T09:00:00Z, not {text[:_MAX_TEXT_BYTES].decode(errors='replace')!r}"
    )


def ms_of(time: datetime) -> int:
    return -((_EPOCH - time) // _MS)
