"""What a reader must be told about an answer that is partial or may mislead. No I/O."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field

from streamkeep.datatypes.inference import Shape
from streamkeep.datatypes.values import excerpt

MAX_NAMED = 10
"""The most fields or partitions that a notice lists."""


@dataclass(frozen=True, slots=True)
class Notice:
    """A warning about what was read from a table.

    `problem` says what is wrong. If declaring types would mend it, `columns` has the declarations, and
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


def text_notice(name: str, shape: Shape) -> Notice | None:
    """Return the warning for ordering a text field, or None unless its values look like numbers or times."""
    if (found := shape.text_holds()) is None:
        return None
    holds, fitting = found
    problem = f"{excerpt(name)} holds {holds} but is a text column, so it is compared letter by letter"
    if fitting is None:
        return Notice(f"{problem}; convert it, as with strptime in SQL")
    return Notice(problem, {name: str(fitting)}, needs_nulls=shape.has_placeholders)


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
    listed = ", ".join(map(str, partitions[:MAX_NAMED])) + (" and more" if len(partitions) > MAX_NAMED else "")
    return Notice(
        f"an open transaction holds back up to {offsets:,} {'record' if offsets == 1 else 'records'} of topic "
        f"{topic} ({'partition' if len(partitions) == 1 else 'partitions'} {listed}), which the answer leaves "
        "out; read again when it has ended"
    )
