"""Interprets a server's response: whether it blames a record, and when to try again. No I/O."""

from __future__ import annotations

import re
from dataclasses import dataclass
from datetime import UTC
from email.utils import parsedate_to_datetime
from typing import NamedTuple

TOO_LARGE = 413
RECORD_STATUSES = (400, 409, 412, TOO_LARGE, 422, 500)
"""The statuses that a request's body can cause. The others concern the URL, the login or the server."""
_AMBIGUOUS_STATUSES = (400, 500)


class Response(NamedTuple):
    status: int
    headers: dict[str, str]
    """By their names in lower case."""
    text: str
    """The beginning of the body."""

    @property
    def is_success(self) -> bool:
        return 200 <= self.status < 300

    @property
    def is_temporary(self) -> bool:
        return self.status in (408, 429) or self.status >= 500 or "retry-after" in self.headers

    @property
    def is_too_large(self) -> bool:
        return self.status == TOO_LARGE and not self.is_temporary

    def retry_after_s(self, now_s: float) -> float:
        """Return the wait that the server asks for, or 0. A date is compared with the server's own clock."""
        asked = self.headers.get("retry-after", "")
        if re.fullmatch(r"[0-9]+(\.[0-9]+)?", asked):
            return float(asked)
        return max(0, (_time_s(asked) or 0) - (_time_s(self.headers.get("date", "")) or now_s))

    @property
    def advice(self) -> str:
        if 300 <= self.status < 400:
            return "redirects are not followed, so set 'url' to the final address"
        if self.status in (401, 403, 407):
            return "check the credentials"
        if self.status == 415:
            return "check 'format', or set a Content-Type in 'headers'"
        if self.is_too_large:
            return "raise the server's limit, or add { status = 413 } to 'bad_records' to reject such records"
        if self.status in RECORD_STATUSES:
            return "if this response means that a record is bad, describe it in 'bad_records'"
        return "" if self.is_temporary else "check 'url'"


@dataclass(frozen=True)
class BadRecordRule:
    """Describes a response by which the server says that a record is bad. All given parts must match."""

    status: int | list[int]
    text: str = ""
    header: str = ""

    def __post_init__(self) -> None:
        if not self._statuses or not self._statuses <= set(RECORD_STATUSES):
            raise ValueError(
                f"status must be among {', '.join(map(str, RECORD_STATUSES))}, not {self.status}, "
                "because the others do not show that a record is at fault"
            )
        if not (self.text or self.header or self._statuses.isdisjoint(_AMBIGUOUS_STATUSES)):
            raise ValueError(
                "servers also send 400 and 500 for a wrong URL or an outage, so add a 'text' or a 'header' "
                "that only a bad record gets"
            )
        try:
            re.compile(self.text)
            re.compile(self.header)
        except re.error as error:
            raise ValueError(f"{error.pattern!r} is not a regular expression: {error}") from None

    @property
    def _statuses(self) -> set[int]:
        return {self.status} if isinstance(self.status, int) else set(self.status)

    def matches(self, response: Response) -> bool:
        if response.status not in self._statuses or "retry-after" in response.headers:
            return False
        lines = [*response.headers, *(f"{name}: {value}" for name, value in response.headers.items())]
        has_header = not self.header or any(re.fullmatch(self.header, each, re.I) for each in lines)
        return has_header and re.search(self.text, response.text, re.S) is not None


def _time_s(http_date: str) -> float | None:
    try:
        time = parsedate_to_datetime(http_date)
    except (ValueError, OverflowError):
        return None
    return time.replace(tzinfo=time.tzinfo or UTC).timestamp()
