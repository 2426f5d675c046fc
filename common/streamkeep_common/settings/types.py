"""The types of setting values. Each type parses text, and formats a value as normalized (canonical) text.

A type's ValueError says only which values are allowed. The settings table adds the setting's name and source.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Protocol

from streamkeep_common.limits import GIB, KIB, MAX_GROUP_NAME, MIB
from streamkeep_common.settings.durations import UNITS_MS, parse_duration_ms

_SIZES_BYTES = {"B": 1, "KiB": KIB, "MiB": MIB, "GiB": GIB, "TiB": 1024 * GIB}
_QUANTITY = re.compile(r"(-?[0-9]{1,19})\s*([A-Za-z]*)")
_RATIO = re.compile(r"[0-9]{0,2}\.?[0-9]{1,6}")
_MEMBER_ID = re.compile(r"[1-9][0-9]{0,8}")
_LABEL = r"[A-Za-z0-9_-]{1,63}"  # the resolver rejects longer or empty labels
_ADDRESS = re.compile(rf"(\[[0-9A-Fa-f:.]+\]|{_LABEL}(?:\.{_LABEL})*\.?):([0-9]{{1,5}})")


class SettingType(Protocol):
    """The type of a setting, which parses, formats and describes its values."""

    @property
    def description(self) -> str:
        """The allowed values, for documentation and help."""
        ...

    def parse(self, text: str) -> Any:
        """Parse a value. Raises ValueError, whose message says what is allowed."""
        ...

    def format(self, value: Any) -> str:
        """Return the canonical text, which parses to the same value."""
        ...


@dataclass(frozen=True, slots=True)
class Integer:
    """A setting type for an integer in a range, with an optional unit.

    `special` lists the values outside the range that are allowed too, each with its meaning.
    """

    minimum: int
    maximum: int
    special: tuple[tuple[int, str], ...] = ()
    units: tuple[tuple[str, int], ...] = ()
    noun: str = "whole number"

    @property
    def description(self) -> str:
        special = "".join(f"; {value} = {meaning}" for value, meaning in self.special)
        return f"{self.noun}, {self.minimum} to {self.maximum}{special}"

    def parse(self, text: str) -> int:
        value = self._number(text)
        if value is None or not (self.minimum <= value <= self.maximum or value in dict(self.special)):
            raise ValueError(f"expected a {self.description}")
        return value

    def format(self, value: int) -> str:
        return str(value)

    def _number(self, text: str) -> int | None:
        match = _QUANTITY.fullmatch(text)
        units = dict(self.units)
        if match is None or (match[2] and match[2] not in units):
            return None
        return int(match[1]) * units.get(match[2], 1)


class _Duration(Integer):
    """An `Integer` that also takes sums such as 1h30m."""

    __slots__ = ()

    def _number(self, text: str) -> int | None:
        length_ms = parse_duration_ms(text)
        return Integer._number(self, text) if length_ms is None else length_ms


def duration(minimum: int, maximum: int, *, special: Sequence[tuple[int, str]] = ()) -> Integer:
    """Return a type for milliseconds, given as a number or as a duration with units."""
    return _Duration(minimum, maximum, tuple(special), tuple(UNITS_MS.items()), "duration in ms (or 30s, 7d)")


def size(minimum: int, maximum: int, *, special: Sequence[tuple[int, str]] = ()) -> Integer:
    """Return a type for bytes, with an optional unit: B, KiB, MiB, GiB or TiB."""
    return Integer(
        minimum, maximum, tuple(special), tuple(_SIZES_BYTES.items()), "size in bytes (or 64KiB, 1GiB)"
    )


@dataclass(frozen=True, slots=True)
class Choice:
    """A setting type whose value is one of a fixed set of words."""

    words: tuple[str, ...]

    @property
    def description(self) -> str:
        return " or ".join(f"`{word}`" for word in self.words)

    def parse(self, text: str) -> str:
        if text not in self.words:
            raise ValueError(f"expected {self.description}")
        return text

    def format(self, value: str) -> str:
        return value


@dataclass(frozen=True, slots=True)
class Words:
    """A setting type whose value is one or more of a fixed set of words, in any order.

    If `empty` is set, that word stands for none of them.
    """

    words: tuple[str, ...]
    empty: str | None = None

    @property
    def description(self) -> str:
        each = " or ".join(f"`{word}`" for word in self.words)
        return f"{each}, or `{','.join(self.words)}`" + (f", or `{self.empty}`" if self.empty else "")

    def parse(self, text: str) -> str:
        """Parse a list of words, and return it in the order in which this type defines them."""
        if text.strip() == self.empty:
            return text.strip()
        given = [part.strip() for part in text.split(",")]
        if not set(given) <= set(self.words):
            raise ValueError(f"expected {self.description}")
        return ",".join(word for word in self.words if word in given)

    def format(self, value: str) -> str:
        return value


@dataclass(frozen=True, slots=True)
class GroupNames:
    """A setting type for the names of groups, which need not exist. The list may be empty."""

    max_names: int

    @property
    def description(self) -> str:
        return f"names of groups, at most {self.max_names} separated by commas"

    def parse(self, text: str) -> tuple[str, ...]:
        """Return the names in their order, without repetitions."""
        names = [each.strip() for each in text.split(",", self.max_names)] if text.strip() else []
        if len(names) > self.max_names:
            raise ValueError(f"expected {self.description}")
        if not all(0 < len(each) <= MAX_GROUP_NAME and each.isprintable() for each in names):
            raise ValueError(
                f"expected names of 1 to {MAX_GROUP_NAME} printable characters between the commas"
            )
        return tuple(dict.fromkeys(names))

    def format(self, value: Sequence[str]) -> str:
        return ",".join(value)


@dataclass(frozen=True, slots=True)
class Ratio:
    """A setting type for a fraction between 0 and 1."""

    @property
    def description(self) -> str:
        return "number from 0 to 1"

    def parse(self, text: str) -> float:
        if not _RATIO.fullmatch(text) or float(text) > 1:
            raise ValueError(f"expected a {self.description}")
        return float(text)

    def format(self, value: float) -> str:
        return f"{value:.6f}".rstrip("0").rstrip(".")


@dataclass(frozen=True, slots=True)
class Text:
    """A setting type for short text of printable characters."""

    max_characters: int = 249

    @property
    def description(self) -> str:
        return f"text, at most {self.max_characters} characters"

    def parse(self, text: str) -> str:
        if len(text) > self.max_characters or not text.isprintable():
            raise ValueError(f"expected {self.description}")
        return text

    def format(self, value: str) -> str:
        return value


@dataclass(frozen=True, slots=True)
class CheckedText:
    """A setting type for text that passes `check`. A refused value may be a secret, and is not shown."""

    description: str
    check: Callable[[str], object]

    def parse(self, text: str) -> str:
        self.check(text)
        return text

    def format(self, value: str) -> str:
        return value


@dataclass(frozen=True, slots=True)
class Secret:
    """A setting type for text that is never shown, not even in an error message about it."""

    max_characters: int = 4_096

    @property
    def description(self) -> str:
        return f"secret text, at most {self.max_characters} characters"

    def parse(self, text: str) -> str:
        if len(text) > self.max_characters or not text.isprintable():
            raise ValueError(f"expected a {self.description}")
        return text

    def format(self, value: str) -> str:
        return value


@dataclass(frozen=True, slots=True)
class Address:
    """A setting type for a host:port.

    A listen address sets `lowest_port` to 0, which allows any free port. `optional` allows an empty value.
    """

    lowest_port: int = 1
    optional: bool = False

    @property
    def description(self) -> str:
        return "`host:port`" + (", or empty" if self.optional else "")

    def parse(self, text: str) -> str:
        if self.optional and not text:
            return text
        match = _ADDRESS.fullmatch(text)
        if match is None or not self.lowest_port <= int(match[2]) <= 65_535:
            raise ValueError(f"expected {self.description}")
        return text

    def format(self, value: str) -> str:
        return value


@dataclass(frozen=True, slots=True)
class MemberList:
    """A setting type for a list of coordinator ids and their addresses.

    The list may be empty. If it has only one coordinator, the address may be omitted.
    """

    max_members: int = 7

    @property
    def description(self) -> str:
        return (
            f"`id@host:port`, 1 to {self.max_members} separated by commas; "
            "`id` alone if there is one; or empty"
        )

    def parse(self, text: str) -> tuple[tuple[int, str], ...]:
        """Return (id, address) pairs sorted by id. An empty address means this coordinator's own."""
        members = dict(self._member(part.strip()) for part in text.split(",")) if text.strip() else {}
        count = text.count(",") + 1 if members else 0
        if len(members) != count or count > self.max_members or (count > 1 and "" in members.values()):
            raise ValueError(f"expected {self.description}; ids must be unique")
        return tuple(sorted(members.items()))

    def format(self, value: Sequence[tuple[int, str]]) -> str:
        return ",".join(f"{number}@{address}" if address else str(number) for number, address in value)

    def _member(self, part: str) -> tuple[int, str]:
        number, _, address = part.partition("@")
        match = _ADDRESS.fullmatch(address)
        if not _MEMBER_ID.fullmatch(number) or (address and (match is None or int(match[2]) > 65_535)):
            raise ValueError(f"expected {self.description}")
        return int(number), address


@dataclass(frozen=True, slots=True)
class AddressList:
    """A setting type for one or more host:port addresses, separated by commas."""

    @property
    def description(self) -> str:
        return "`host:port`, several separated by commas"

    def parse(self, text: str) -> tuple[str, ...]:
        try:
            return tuple(Address().parse(item.strip()) for item in text.split(","))
        except ValueError:
            raise ValueError(f"expected {self.description}") from None

    def format(self, value: Sequence[str]) -> str:
        return ",".join(value)


@dataclass(frozen=True, slots=True)
class Directory:
    """A setting type for the path of a directory, which need not exist."""

    @property
    def description(self) -> str:
        return "path of a directory"

    def parse(self, text: str) -> Path:
        if not text or not text.isprintable():
            raise ValueError(f"expected the {self.description}, without control characters")
        return Path(text)

    def format(self, value: Path) -> str:
        return str(value)


@dataclass(frozen=True, slots=True)
class DirectoryList:
    """A setting type for one or more distinct directory paths, separated by commas."""

    @property
    def description(self) -> str:
        return "paths of directories, several separated by commas"

    def parse(self, text: str) -> tuple[Path, ...]:
        paths = tuple(Directory().parse(item.strip()) for item in text.split(","))
        if any(str(path) != str(path).strip() for path in paths):
            raise ValueError("expected paths without leading or trailing spaces")
        if len(set(paths)) != len(paths):
            raise ValueError("expected a list of directories without duplicates")
        return paths

    def format(self, value: Sequence[Path]) -> str:
        return ",".join(str(path) for path in value)
