"""Stops a step that would order decimals, intervals or times as the text that an inherited source gives.

Text of that form may be meant, as a postcode is. A value that comes straight from a source's batch passes
unless that batch publishes its type. Any other has lost its headers, so its form alone decides.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any

from streamkeep.datatypes.declarations import ColumnType, struct_type
from streamkeep.streams.engine.columns import Columns, map_column
from streamkeep.streams.engine.context import Context
from streamkeep.streams.engine.grouping.rows import GroupRows
from streamkeep.streams.engine.joins import GlobalLookup
from streamkeep.streams.engine.map_async import MapAsync
from streamkeep.streams.engine.operator import Operator
from streamkeep.streams.engine.reducers import Aggregation
from streamkeep.streams.engine.step import STATEFUL, Role, Step
from streamkeep.streams.errors import Refusal
from streamkeep.streams.published_types import field_types
from streamkeep.streams.refusals import refuse

_MISORDERED = re.compile(
    r"[-+]?\d+(\.\d+)?([eE][-+]?\d+)?"
    r"|-?PT?-?\d[-\d.YMWDTHS]*"
    r"|[-\d]{10}[T ][:\d]{8}(\.\d+Z|(\.\d+)?[-+](?!00:?0?0?$)[:\d]+)"
)
"""A number, an interval, or a time with an offset or a fraction, whose "." sorts before "Z"."""
_HOLDS_VALUES = STATEFUL - {Role.TABLE} | {Role.RECEIVE}


def watch_comparisons(operators: Mapping[Step, Operator], context: Context) -> None:
    """Give the first copy of their output to a watch, for those of a task's operators that need one."""
    for step in filter(_compared, context.environment.partitions):
        feeding = step.inputs[0]
        while feeding.role in (Role.ORDER, Role.RECEIVE, Role.SEND):  # A sender may compare already.
            feeding = feeding.inputs[0]
        if feeding in operators:
            watch, path = Comparisons(step, context), list(feeding.upstream())
            operators[feeding].outputs.insert(0, (watch, 0))
            if not any(it.role in _HOLDS_VALUES or it.operator in (GlobalLookup, MapAsync) for it in path):
                for source in (it for it in path if it.role is Role.SOURCE and it in operators):
                    operators[source].outputs.insert(0, (watch, 1))


def _compared(step: Step) -> Sequence[Callable[[Any], Any] | None]:
    """Return the functions whose results a step orders, if those may be such text. None is the value."""
    inherited = (it for it in step.upstream() if it.is_inherited)
    if not any(it.operator is GlobalLookup or (not it.inputs and it.value.is_untyped) for it in inherited):
        return []
    if step.operator is GroupRows:
        return [it for each in step.config.aggregates.values() for it in each.compared]
    return step.config.reducer.compared if isinstance(step.config, Aggregation) else []


def _published(value: Any, kind: ColumnType) -> Iterator[str]:
    if type(value) is str and kind.kind in ("decimal", "duration", "interval", "timestamp"):
        yield value
    elif type(value) is dict and kind.kind == "struct":
        for name, member in kind.members.items():
            yield from _published(value.get(name), member)
    elif type(value) in (dict, list) and kind.children:
        for item in value.values() if type(value) is dict else value:
            yield from _published(item, kind.children[-1])


class Comparisons(Operator):
    """Side 0 is the input of the step that compares, and side 1 the source's batch from which that comes."""

    _read: Columns | None = None

    def receive(self, batch: Columns, side: int) -> None:
        if side == 1:
            self._read = batch
        elif self._read is None or self._read.headers:
            self.check(batch.values)

    def check(self, values: Sequence[Any]) -> None:
        rows, texts = list(filter(None, values)), set[str]()
        for function in _compared(self.step):
            # The step itself applies the error policy to a row for which the function fails.
            for value in rows if function is None else map_column(function, rows)[0]:
                for part in value if type(value) in (tuple, list) else (value,):
                    if type(part) is str and _MISORDERED.fullmatch(part):
                        texts.add(part)
        if texts and (read := self._read) is not None:
            kinds = (struct_type(field_types(each)) for each in read.headers or ())
            texts &= {text for each in map(_published, read.values, kinds) for text in each}
        if texts:
            refuse([self._refusal(min(texts))])

    def _refusal(self, text: str) -> Refusal:
        return Refusal(
            f"step '{self.step.name}' compares values such as {text!r} as text, which puts decimals, "
            "intervals and times in the wrong order; the inputs of an application of 0.8.0 stay text",
            f"Run `streamctl streams reset {self.context.environment.options.name}`, after which they have "
            "their published types. After group_by, returning Decimal(text) or a datetime needs no reset. If "
            "text is meant, pass value=str, or return text.encode() from by=.",
            self.step.declared_at,
        )
