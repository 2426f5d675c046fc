"""The topology: the graph of steps that a program has declared."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from typing import Any

from streamkeep.streams.codecs import Codec
from streamkeep.streams.engine.queries import Queries
from streamkeep.streams.engine.step import STATEFUL, TABLES, Role, Step
from streamkeep.streams.errors import Refusal, TopologyError
from streamkeep.streams.keys import formats_agree, key_format
from streamkeep.streams.null_keys import with_null_key
from streamkeep.streams.options import internal_topic
from streamkeep_common.topics import check_topic_name


class Graph:
    """The topology of one application. `steps` lists each step after its inputs."""

    def __init__(self, app: str, address: str | None = None) -> None:
        self.app = app
        self.address = address
        self.steps: list[Step] = []
        self.global_topics: dict[str, Codec] = {}
        """The topics of the tables with `everywhere=True`, and the codecs of their keys."""
        self.global_fields: dict[str, set[str]] = {}
        """The fields that the program declares for the values of those tables."""
        self.inherited: set[str] = set()
        """While the application runs, the topics of its planned steps that have `Step.is_inherited`."""
        self.source_lines: dict[str, str] = {}
        """The program's file and line that reads each topic, also as such a table."""
        self.refusals: list[Refusal] = []
        """The faults that keep the program from being run or tested. See `refusals.py`."""
        self.queries: Queries | None = None
        """The object that answers queries of committed state.

        None unless the application is running or being tested.
        """

    @property
    def output_topics(self) -> set[str]:
        return {step.topic for step in self.steps if step.role is Role.SINK and step.topic}

    @property
    def chooses_topics(self) -> bool:
        """Return whether a function chooses the output topic of some records."""
        return any(step.role is Role.SINK and not step.topic for step in self.steps)

    def add(self, step: Step) -> Step:
        """Add a step and return it, with its changelog topic set if it is stateful.

        Raises TopologyError if another stateful step has the same name, if the step reads a topic that is
        already read, or if one of its inputs belongs to another application.
        """
        if any(each not in self.steps for each in step.inputs):
            raise TopologyError(f"step '{step.label}' has an input from another App", advice="Use one App.")
        if step.role is Role.SOURCE and any(
            each.role is Role.SOURCE and each.topic == step.topic for each in self.steps
        ):
            raise TopologyError(
                f"topic '{step.topic}' is read twice",
                advice="Keep the first stream or table in a variable: any number of steps can follow it.",
            )
        if step.role in STATEFUL:
            if any(each.role in STATEFUL and each.name == step.name for each in self.steps):
                raise TopologyError(
                    f"two steps are named '{step.name}'",
                    advice="Pass name=... to rename the newer step.",
                )
            step = replace(step, topic=internal_topic(self.app, step.name, "state"))
        if step.topic or step.role is Role.SOURCE or (step.role is Role.SINK and step.config is None):
            check_topic_name(step.topic)
        self.steps.append(step)
        return step

    def stateless(
        self, source: Step, action: str, operator: Callable[..., Any], config: Any, **changes: Any
    ) -> Step:
        """Add a stateless step after `source`, and return it. It inherits the name and codecs of `source`.
        Keyword arguments override any field of the new `Step`.
        """
        step = Step(
            Role.STATELESS, action, source.name, (source,), source.key, source.value, operator, config
        )
        return self.add(replace(step, **changes))

    def stateful(
        self,
        role: Role,
        action: str,
        inputs: tuple[Step, ...],
        operator: Callable[..., Any],
        config: Any,
        *,
        name: str,
        value: Codec,
        traits: tuple[str, ...] = (),
        version: str = "",
        takes_none: bool = False,
    ) -> Step:
        """Add a stateful step, and return it. If `name` is empty, the name is derived from the step's inputs
        and its action.
        """
        check_step_name(name)
        left, *others = inputs
        for other in others:
            check_same_keys(left.name, left.key, other.name, other.key)
        name = name or ".".join([left.name, action, *(other.name for other in others)])
        is_table = role in TABLES
        has_groups = role in (Role.AGGREGATE, Role.WINDOW) or (
            is_table and any(it.key.null_key for it in others)
        )
        key = with_null_key(left.key) if has_groups or takes_none else left.key
        return self.add(
            Step(role, action, name, inputs, key, value, operator, config, "", traits, is_table, version)
        )


def check_step_name(name: object) -> None:
    if not isinstance(name, str):
        raise TypeError(
            "name= is the step's name and must be a string; rename the aggregate if you meant to call it "
            "'name'"
        )


def check_same_keys(left: str, left_key: Codec, right: str, right_key: Codec) -> None:
    """Raise TopologyError unless both sides of a join serialize equal keys to equal bytes."""
    if left_key.name != right_key.name and {left_key.name, right_key.name} != {"str", "bytes"}:
        raise TopologyError(
            f"the keys of '{left}' are {left_key.name}, and those of '{right}' are {right_key.name}",
            advice="Give both sides the same key=.",
        )
    if left_key.name == "json" and not formats_agree(key_format(left_key.type), key_format(right_key.type)):
        raise TopologyError(
            f"the keys of '{left}' ({left_key.type}) and of '{right}' ({right_key.type}) are written "
            "differently, so equal keys would not match",
            advice="Give both sides the same key=.",
        )
