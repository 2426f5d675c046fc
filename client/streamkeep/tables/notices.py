"""What a reader must be told about an answer that is partial or may mislead. No I/O."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from streamkeep.datatypes.declarations import ColumnType
from streamkeep.datatypes.inference import Shape
from streamkeep.datatypes.values import excerpt

MAX_NAMED = 10
"""The most fields or partitions that a notice lists."""


@dataclass(frozen=True, slots=True)
class Notice:
    """A warning about what was read from a table.

    `problem` says what is wrong. If declaring types would fix it, `columns` has the declarations, and
    `needs_nulls` says whether `on_error="null"` is needed as well. `str()` gives all of it as a sentence.
    """

    problem: str
    columns: Mapping[str, str] = field(default_factory=dict)
    needs_nulls: bool = False

    def __str__(self) -> str:
        if not self.columns:
            return self.problem
        nulls = ' and on_error="null"' if self.needs_nulls else ""
        return f"{self.problem}; pass columns={dict(self.columns)}{nulls}"


OnNotice = Callable[[Notice], None]


class Lookalike(NamedTuple):
    """A text column, or a text member of one, whose values look like numbers or times.

    `notice` is the warning for a query that orders it. `is_code` means that the values are plain integers
    or durations without placeholders, for which at least a test of equality gives the right answer.
    """

    name: str
    notice: Notice
    is_code: bool


def lookalikes(field: str, shape: Shape, column_type: ColumnType) -> Iterator[Lookalike]:
    """Yield the parts of a field that are read as text although they look like numbers or times."""
    for name, part in shape.text_parts(column_type, field):
        if (found := part.text_holds()) is None:
            continue
        holds, fitting = found
        subject = excerpt(field) if name == field else f"{excerpt(name)} in {excerpt(field)}"
        problem = f"{subject} holds {holds} but is text, so it is compared letter by letter"
        if fitting is None and holds == "numbers":
            notice = Notice(f"{problem}; make it a number first, as with replace and a cast in SQL")
        elif fitting is None:
            notice = Notice(f"{problem}; make it a timestamp first, as with strptime in SQL")
        elif part is shape:
            notice = Notice(problem, {field: str(fitting)}, needs_nulls=shape.has_placeholders)
        elif holds == "durations":  # DuckDB cannot cast ISO 8601 durations.
            notice = Notice(f"{problem}; declare it as {fitting} in the type of {excerpt(field)}")
        else:
            notice = Notice(f"{problem}; cast it to {fitting} first")
        is_code = holds in ("integers", "durations") and not part.has_placeholders
        yield Lookalike(name, notice, is_code=is_code)


def completion_notice(field: str, shape: Shape, column_type: ColumnType) -> Notice | None:
    """Return the warning for a field whose inferred type adds something to the times that records have."""
    return addition_notice(field, column_type, added) if (added := shape.added_by(column_type)) else None


def addition_notice(field: str, column_type: ColumnType, added: str) -> Notice:
    problem = f"{excerpt(field)} is read as {column_type}, which adds {added} to values that have none"
    return Notice(problem, {field: "text"})


def missed_notice(topic: str, missed: Mapping[str, str]) -> Notice:
    """`missed` maps each field that has no column, or path within one, to the declaration that reads it."""
    more = " and more" if len(missed) > MAX_NAMED else ""
    names = list(missed)[:MAX_NAMED]
    return Notice(
        f"records of topic {topic} have fields that the sample missed, and that are left out: "
        f"{', '.join(map(excerpt, names))}{more}",
        {name: missed[name] for name in names if missed[name]},
    )


def withheld_notice(topic: str, partitions: Sequence[int], offsets: int) -> Notice:
    listed = ", ".join(map(str, partitions[:MAX_NAMED])) + (
        " and more" if len(partitions) > MAX_NAMED else ""
    )
    records = f"{offsets:,} {'record' if offsets == 1 else 'records'}"
    where = f"{'partition' if len(partitions) == 1 else 'partitions'} {listed}"
    return Notice(
        f"an open transaction holds back up to {records} of topic {topic} ({where}), which the answer "
        "leaves out; read again when it has ended"
    )
