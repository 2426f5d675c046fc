"""Formats counts, durations, sizes and ids for people."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from uuid import UUID

_UNITS_MS = (("d", 86_400_000), ("h", 3_600_000), ("m", 60_000), ("s", 1_000))
_UNITS_BYTES = (("TiB", 1 << 40), ("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10))


def duration_text(duration_ms: int) -> str:
    """Format a duration in the largest unit that divides it exactly: `7d`, `36h`, `1500ms`."""
    return _in_units(duration_ms, _UNITS_MS, "ms")


def seconds_text(seconds: float) -> str:
    """Format a rounded duration: `0.4 s`, `45 s`, `12 min`, `4 h`, `2 d`."""
    if seconds < 10:
        return f"{seconds:.1f} s"
    for unit, size, until in (("s", 1, 120), ("min", 60, 7_200), ("h", 3_600, 172_800)):
        if seconds < until:
            return f"{seconds / size:.0f} {unit}"
    return f"{seconds / 86_400:.0f} d"


def exact_size_text(size_bytes: int) -> str:
    """Format a size in the largest unit that divides it exactly: `1GiB`, `1500B`."""
    return _in_units(size_bytes, _UNITS_BYTES, "B")


def setting_text(name: str, value: str) -> str:
    """Format a `_ms` or `_bytes` setting's value with a unit, such as `7d`. Other values are unchanged."""
    if value.isdecimal() and name.endswith("_ms"):
        return duration_text(int(value))
    return exact_size_text(int(value)) if value.isdecimal() and name.endswith("_bytes") else value


def _in_units(number: int, units: Sequence[tuple[str, int]], smallest: str) -> str:
    for unit, size in units:
        if number and number % size == 0:
            return f"{number // size}{unit}"
    return f"{number}{smallest}"


def counted(number: int, noun: str) -> str:
    """Return a count with its noun, such as `1 partition` or `2 partitions`."""
    return f"{number} {noun}" if number == 1 else f"{number} {noun}s"


def id_text(identifier: bytes) -> str:
    """Format a topic id as a UUID. Its first eight digits appear in the topic's directory names."""
    return str(UUID(bytes=identifier))


def size_text(size_bytes: float) -> str:
    """Format a rounded size: `1.5 KiB`."""
    size, unit = float(size_bytes), "B"
    for unit in ("B", "KiB", "MiB", "GiB", "TiB"):
        if size < 1024 or unit == "TiB":
            break
        size /= 1024
    return f"{size:.0f} {unit}" if unit == "B" else f"{size:.1f} {unit}"


def brokers_text(ids: Sequence[int]) -> str:
    """Return text such as `broker 3` or `brokers 1, 2`."""
    return f"{'broker' if len(ids) == 1 else 'brokers'} {', '.join(map(str, ids))}"


def id_list(ids: Iterable[int]) -> str:
    return ",".join(map(str, ids))
