"""Stops a step that would order decimals or intervals as text, which is how an inherited source gives them.

No type tells such a value from text that is meant, such as a postcode. So the source notes the values of
those fields, and a step is stopped if it compares one of them. Both look only at a task's first records.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any

from streamkeep.datatypes.declarations import ColumnType, struct_type
from streamkeep.streams.engine.columns import Columns, map_column
from streamkeep.streams.engine.context import Context
from streamkeep.streams.engine.grouping.rows import GroupRows
from streamkeep.streams.engine.operator import Operator
from streamkeep.streams.engine.reducers import Aggregation
from streamkeep.streams.engine.step import Role, Step
from streamkeep.streams.errors import Refusal
from streamkeep.streams.published_types import field_types
from streamkeep.streams.refusals import refuse

_WATCHED_RECORDS = 10_000
_MAX_TEXTS = 100_000


def watch_comparisons(operators: Mapping[Step, Operator], context: Context) -> None:
    """Give the first copy of their output to a watch, for those of a task's operators that need one."""
    sources: set[Step] = set()
    for step in (each for each in context.environment.partitions if _compared(each)):
        read = (each for each in step.upstream() if each.role is Role.SOURCE)
        if inherited := {each for each in read if each.is_inherited and each.value.is_untyped}:
            sources |= inherited
            feeding = step.inputs[0]
            while feeding.role in (Role.ORDER, Role.RECEIVE, Role.SEND):  # A sender may compare already.
                feeding = feeding.inputs[0]
            if feeding in operators:
                operators[feeding].outputs.insert(0, (_Comparisons(step, context), 0))
    for source in sources & operators.keys():
        operators[source].outputs.insert(0, (_PublishedTexts(source, context), 0))


def _compared(step: Step) -> Sequence[Callable[[Any], Any] | None]:
    """Return the functions whose results a step orders, unless it declares them to be text. None stands for
    the value itself."""
    if step.operator is GroupRows:
        return [it for each in step.config.aggregates.values() for it in each.compared]
    return step.config.reducer.compared if isinstance(step.config, Aggregation) else []


class _PublishedTexts(Operator):
    _seen = 0

    def receive(self, batch: Columns, _side: int) -> None:
        texts = self.context.environment.published_texts
        if self._seen < _WATCHED_RECORDS and len(texts) < _MAX_TEXTS and batch.headers:
            self._seen += len(batch)
            for value, headers in zip(batch.values, batch.headers, strict=True):
                texts.update(_misordered(value, struct_type(field_types(headers))))


def _misordered(value: Any, kind: ColumnType) -> Iterator[str]:
    if type(value) is str and kind.kind in ("decimal", "duration", "interval"):
        yield value
    elif type(value) is dict and kind.kind == "struct":
        for name, member in kind.members.items():
            yield from _misordered(value.get(name), member)
    elif type(value) in (dict, list) and kind.children:
        for item in value.values() if type(value) is dict else value:
            yield from _misordered(item, kind.children[-1])


class _Comparisons(Operator):
    _seen = 0

    def receive(self, batch: Columns, _side: int) -> None:
        texts = self.context.environment.published_texts
        if self._seen >= _WATCHED_RECORDS or not texts:
            return
        self._seen += len(batch)
        rows = [each for each in batch.values if each is not None]
        for function in _compared(self.step):
            # The step itself applies the error policy to a row for which the function fails.
            for value in rows if function is None else map_column(function, rows)[0]:
                for part in value if type(value) is tuple else (value,):
                    if type(part) is str and part in texts:
                        refuse([self._refusal(part)])

    def _refusal(self, text: str) -> Refusal:
        return Refusal(
            f"step '{self.step.name}' compares decimals or intervals such as {text!r} as text, so that "
            "'9.99' is greater than '100.00'; the inputs of an application of 0.8.0 stay text",
            f"Run `streamctl streams reset {self.context.environment.options.name}`, after which they have "
            "their published types. After group_by, returning Decimal(text) needs no reset. If text is "
            "meant, pass value=str, or return text.encode() from by=.",
            self.step.declared_at,
        )
