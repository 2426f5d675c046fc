"""Steps, which are the nodes of a topology. Each task creates its own operator for each of its steps."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from enum import Enum, auto
from typing import Any

from streamkeep.streams.codecs import Codec
from streamkeep.streams.refusals import program_line


class Role(Enum):
    """The kind of a step, which determines how the planner and the task treat it."""

    SOURCE = auto()
    SINK = auto()
    STATELESS = auto()
    REKEY = auto()
    MERGE = auto()
    LATE = auto()
    """A window's side output for late records."""
    TABLE = auto()
    AGGREGATE = auto()
    WINDOW = auto()
    PROCESS = auto()
    ORDER = auto()
    LOOKUP = auto()
    """A stream-table join."""
    STREAM_JOIN = auto()
    TABLE_JOIN = auto()
    FOREIGN_KEY = auto()
    """One of the three stateful steps of a foreign-key join."""
    GROUP = auto()
    """One of the two stateful steps of a table's aggregate."""
    RETAIN = auto()
    """A step that stores window results so that they can be queried."""
    SEND = auto()
    """A step that writes a repartition topic."""
    RECEIVE = auto()
    """A step that reads a repartition topic."""


TIMED = frozenset({Role.WINDOW, Role.PROCESS, Role.ORDER, Role.LOOKUP, Role.STREAM_JOIN, Role.RETAIN})
TABLES = frozenset({Role.TABLE, Role.AGGREGATE, Role.TABLE_JOIN, Role.FOREIGN_KEY, Role.GROUP})
STATEFUL = TIMED | TABLES
ACCUMULATING = frozenset({Role.AGGREGATE, Role.WINDOW, Role.PROCESS, Role.STREAM_JOIN})
"""The steps that take each record for a new event, and would count a row twice if it were sent again."""
QUERIED = frozenset({Role.TABLE, Role.AGGREGATE, Role.RETAIN, Role.FOREIGN_KEY})
"""The steps whose state queries read."""
READING = frozenset({Role.SOURCE, Role.RECEIVE})
_NEW_VALUES = frozenset(
    {"map", "flat_map", "map_async", "map_batches", "records", "join", "left_join", "outer_join"}
)


@dataclass(eq=False, frozen=True, slots=True, repr=False)
class Step:
    """One node of a topology, such as a source, a map or a join. `key` and `value` are the codecs of its
    output."""

    role: Role
    action: str
    """The name of the step's operation, such as "map", or "1h.agg" for `agg` over one-hour windows."""
    name: str
    """The step's name, by default derived from its inputs and its action. A stateless step takes the name of
    its input, so that adding one does not rename any changelog topic."""
    inputs: tuple[Step, ...]
    key: Codec
    value: Codec
    operator: Callable[..., Any]
    """Creates the step's operator from the step and the task's context."""
    config: Any = None
    """The operator's configuration, such as the user's function or an `Aggregation`."""
    topic: str = ""
    """The topic that the step reads or writes or, for a stateful step, its changelog topic. It is empty
    for an output whose topic a function chooses.
    """
    traits: tuple[str, ...] = ()
    """Descriptions of the step's stored state, such as "grace 5s".

    A later version of the program can reuse the state only if it still has all of these. It may add others.
    """
    is_table: bool = False
    version: str = ""
    """The user's `version=`, which stands for the changes that the digest of the step's code cannot see."""
    is_inherited: bool = False
    """Whether 0.8.0 or an earlier release created this source or stateful step, which has not been reset
    since. It then keeps that release's defaults, so that its state and results stay of one kind.

    `plan` sets this before it decides anything, so it is False while the program declares its steps. Any
    other step is inherited if its inputs are, except for the repartition topics and buffers that `plan` adds.
    """
    declared_at: str = field(default_factory=program_line)
    """The program's file and line, for refusals. It must never enter a fingerprint, a digest or `About`."""

    @property
    def joins_tables(self) -> bool:
        """Return whether the step emits the results of a join of two tables."""
        return self.is_table and self.role in (Role.TABLE_JOIN, Role.FOREIGN_KEY)

    @property
    def has_subscribers(self) -> bool:
        """Return whether the step is the one that has the right rows of a foreign-key join."""
        return self.action == "subscriptions"

    @property
    def label(self) -> str:
        """Return the name by which error messages and dead letters refer to the step."""
        return self.name if self.role in STATEFUL else f"{self.name}.{self.action}"

    @property
    def expires(self) -> bool:
        """Return whether the step deletes the state of keys that have had no record for some time."""
        return self.role in (Role.AGGREGATE, Role.PROCESS) and self.config.expire_after_ms is not None

    @property
    def replaces_values(self) -> bool:
        """Return whether the step's results have new values, but the headers of its input."""
        return self.action in _NEW_VALUES

    @property
    def uses_time(self) -> bool:
        return self.role in TIMED or self.expires

    def upstream(self, *, within_task: bool = False) -> Iterator[Step]:
        """Yield this step and all steps upstream of it, each once. `within_task` stops at repartition
        topics."""
        seen, waiting = {self}, [self]
        while waiting:
            step = waiting.pop()
            yield step
            if not (within_task and step.role is Role.RECEIVE):
                waiting += [each for each in dict.fromkeys(step.inputs) if each not in seen]
                seen.update(step.inputs)


def task_inputs(step: Step) -> list[Step]:
    """Return the steps that read the topics from which a step gets its records."""
    return [each for each in step.upstream(within_task=True) if each.role in READING]


def version_text(version: int | str | None) -> str:
    """Check the argument `version=`, and return it as `Step.version`."""
    if version is not None and not isinstance(version, int | str):
        raise TypeError(f"version= must be a whole number or a string, not {version!r}")
    return "" if version is None else str(version)


def underlying_table(step: Step) -> Step:
    """Return the stateful step from which a mapped or filtered table comes."""
    while step.role is Role.STATELESS:
        step = step.inputs[0]
    return step
