"""Parses the dates and times that users write in options and in Streams."""

from __future__ import annotations

import re
from datetime import UTC, datetime

_DATE_WITH_ZONE = re.compile(r"^(\d{4}-?\d\d-?\d\d)([+-]\d\d(:?\d\d)?)$", re.ASCII)
"""A date with a UTC offset, as XML Schema writes it. `fromisoformat` takes the offset for a time of day."""
_FRACTION_WITHOUT_SECONDS = re.compile(r"(\d{4}-?\d\d-?\d\d\D|.*[T ])\d\d(:?\d\d)?[.,]", re.ASCII)
"""A time such as 08.30, whose fraction `fromisoformat` takes for one of a second."""


def parse_moment(text: str) -> datetime:
    """Parse ISO 8601 text, in UTC unless it has a zone. A date means its midnight. Raises ValueError."""
    if text[13:17:3] != "::":  # Streams calls this for each record, and a time with seconds needs no check.
        if _FRACTION_WITHOUT_SECONDS.match(text):
            raise ValueError(f"only seconds can have a fraction, so write the time as 08:30:00, not {text!r}")
        if found := _DATE_WITH_ZONE.match(text):
            text = f"{found[1]}T00:00{found[2]}"
    moment = datetime.fromisoformat(text)
    return moment if moment.tzinfo else moment.replace(tzinfo=UTC)
