"""What the Singer and Airbyte protocols have in common. Pure."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Sequence
from typing import Any, ClassVar, NamedTuple

from streamkeep.connect import Refused


class Row(NamedTuple):
    """A RECORD message."""

    stream: str
    value: bytes
    key: bytes | None


class State(NamedTuple):
    """The whole state after a STATE message. It is JSON text, so cursors keep all their digits."""

    text: str


class Protocol(ABC):
    """One run of a tap."""

    discover_arguments: ClassVar[Sequence[str]]
    read_arguments: ClassVar[Sequence[str]]
    check_arguments: ClassVar[Sequence[str] | None] = None

    @abstractmethod
    def select(self, discovered: bytes, streams: Sequence[str]) -> Any:
        """The catalog that selects the streams, or all if none is named, from the output of discovery."""

    @abstractmethod
    def begin(self, catalog: Any, state: str | None) -> None:
        """Take note of what the run starts with."""

    @abstractmethod
    def parse(self, line: bytes) -> Row | State | None:
        """None for other messages. Raises one of MALFORMED for a message that breaks the protocol."""

    def failure(self, line: bytes) -> str | None:  # noqa: ARG002
        """The error that a line of output reports, if any."""
        return None


MALFORMED = (ValueError, LookupError, TypeError, AttributeError, RecursionError)


def require_streams(wanted: Sequence[str], offered: set[str]) -> None:
    """Refuse a stream that the tap does not have."""
    if unknown := set(wanted) - offered:
        raise Refused(f"streams: the tap has no {min(unknown)!r}; it has {', '.join(sorted(offered))}")
