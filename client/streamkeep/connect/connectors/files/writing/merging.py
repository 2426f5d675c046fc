"""Says which types of Parquet files a reader can merge without changing a value. No I/O."""

from __future__ import annotations

from streamkeep.datatypes.declarations import (
    MAX_DECIMAL_DIGITS,
    NULL,
    ColumnType,
    decimal_type,
    struct_type,
)

DOUBLE = ColumnType("double")

_INTEGER_SIZE = (len(str(2**63)), 0)
_DURATIONS = {"duration", "interval"}


def merged(stored: ColumnType, new: ColumnType) -> ColumnType | None:
    """Return the type that holds the values of two files, or None if a reader would change some, or fail.

    Integers merge with doubles, so the caller must know that none is too large for a double.
    """
    if new in (stored, NULL):
        return stored
    if stored == NULL:
        return new
    if stored.kind == new.kind == "struct":
        members = stored.members
        for name, each in new.members.items():
            if (both := merged(members.get(name, NULL), each)) is None:
                return None
            members[name] = both
        return struct_type(members)
    if stored.kind == new.kind and stored.children:
        item = merged(stored.children[-1], new.children[-1])
        has_same_keys = stored.children[:-1] == new.children[:-1]
        return stored._replace(children=(*stored.children[:-1], item)) if item and has_same_keys else None
    return _merged_scalars(stored, new)


def _merged_scalars(stored: ColumnType, new: ColumnType) -> ColumnType | None:
    kinds = {stored.kind, new.kind}
    if kinds <= {"integer", "float", "double"}:
        return DOUBLE
    if kinds <= {"integer", "decimal"}:
        # If the whole digits and the places come to more than 38, DuckDB rounds without a warning.
        sizes = [each.size or _INTEGER_SIZE for each in (stored, new)]
        places = max(scale for _, scale in sizes)
        digits = max(precision - scale for precision, scale in sizes) + places
        return decimal_type(digits, places) if digits <= MAX_DECIMAL_DIGITS else None
    if kinds == {"date", "local_timestamp"}:  # With a zone, a date's midnight would depend on the reader's.
        return ColumnType("local_timestamp")
    if kinds == _DURATIONS:  # Both are written as microseconds.
        return ColumnType("duration")
    if stored.kind.removesuffix("_ns") == new.kind.removesuffix("_ns"):
        # A reader then converts all times to nanoseconds, so later ones must be in that range too.
        return ColumnType(f"{stored.kind.removesuffix('_ns')}_ns")
    return None
