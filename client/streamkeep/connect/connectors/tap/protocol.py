"""The interface and helpers for reading taps: external programs that extract data, and speak the Singer or
Airbyte protocol.

No I/O.
"""

from __future__ import annotations

import json
from abc import ABC, abstractmethod
from collections.abc import Sequence
from decimal import Decimal
from typing import Any, ClassVar, NamedTuple

import msgspec

from streamkeep.connect import Refused
from streamkeep.datatypes.values import decode_object, quote_non_finite


class Row(NamedTuple):
    """One record from the output of a Singer or Airbyte extractor."""

    stream: str
    value: bytes
    key: bytes | None


class State(NamedTuple):
    """The position from which a tap (a Singer or Airbyte extractor program) can resume, as of its latest
    STATE message.

    It is kept as JSON text, so that numbers keep all their digits.
    """

    text: str


class Protocol(ABC):
    """The protocol of a tap (an external program that extracts data), either Singer or Airbyte.

    It defines the tap's command-line arguments, builds the catalog of streams to read, and parses the tap's
    output.
    """

    discover_arguments: ClassVar[Sequence[str]]
    read_arguments: ClassVar[Sequence[str]]
    check_arguments: ClassVar[Sequence[str] | None] = None

    @abstractmethod
    def select(self, discovered: bytes, streams: Sequence[str]) -> Any:
        """Return a catalog that tells the tap to read `streams`, or all of its streams if `streams` is empty.

        `discovered` is the tap's own list of its streams, as it prints it in discovery mode.
        """

    @abstractmethod
    def repeated_streams(self, catalog: Any) -> list[str]:
        """Return the selected streams that every run reads in full, and whose rows have no key."""

    @abstractmethod
    def begin(self, catalog: Any, state: str | None, *, resumes: bool) -> str | None:
        """Prepare for a run of the tap, and return the state (resume position) to pass to it.

        `state` is the state that the previous run stored. `resumes` is true if that run did not finish.
        """

    @abstractmethod
    def parse(self, line: bytes) -> Row | State | None:
        """Parse one line of the tap's standard output, which holds one JSON message.

        Return a `Row` if the message carries an extracted record, a `State` if it reports the position from
        which the tap can resume, and None otherwise. Raises one of the exceptions in `MALFORMED` if the
        message violates the protocol.
        """

    def failure(self, line: bytes) -> str | None:  # noqa: ARG002
        """Return the error reported by a line of the extractor program's output, or None."""
        return None


MALFORMED = (ValueError, LookupError, TypeError, AttributeError, RecursionError)


def decode_message(line: bytes) -> dict[str, Any]:
    """Parse a JSON line from a Singer or Airbyte extractor. NaN and infinities become strings."""
    return decode_object(quote_non_finite(line))


def decode_verbatim(data: bytes) -> Any:
    """Parse a tap's state or catalog JSON so that it can be passed back unchanged, with all its digits and
    any unquoted NaN.
    """
    return json.loads(data, parse_float=Decimal, parse_constant=lambda word: msgspec.Raw(word.encode()))


def require_streams(wanted: Sequence[str], offered: set[str]) -> None:
    """Raise Refused if the extractor program does not offer all the `wanted` streams (tables or feeds)."""
    if unknown := set(wanted) - offered:
        raise Refused(f"streams: the tap has no stream {min(unknown)!r}; it has {', '.join(sorted(offered))}")
