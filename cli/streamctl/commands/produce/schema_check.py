"""Keeps `produce` from sending a key or value that the readers of a topic with a schema could not decode."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from contextlib import closing
from dataclasses import replace

from streamctl.commands.produce.destination import Destination
from streamctl.contexts.topic_schemas import TopicSchemas
from streamctl.errors import CommandError, as_command_error
from streamctl.formats.rows import Rows
from streamkeep.queues.threads import HandlerThread
from streamkeep.serializers import SchemaRegistryError

_FLAGS = {"key": "--key-schema", "value": "--schema"}


class SchemaCheck:
    """Checks the "key" and the "value", as far as they are in `parts`, against the subject TOPIC-PART.

    The topic's records are not sampled as in the console, because a producer need not be allowed to read.
    """

    def __init__(
        self,
        registry: Mapping[str, str],
        destination: Destination,
        parts: Collection[str],
        *,
        noun: str,
        skip_bad: bool,
        timeout_ms: int,
    ) -> None:
        self._registry, self._destination, self._parts = registry, destination, parts
        self._noun, self._skip_bad, self._timeout_ms = noun, skip_bad, timeout_ms
        self._schemas: dict[str, TopicSchemas] = {}

    async def checked(self, rows: Rows) -> Rows:
        """Return the rows, with those that do not fit turned into bad lines. Raises CommandError."""
        try:
            with closing(HandlerThread()) as thread:  # Ctrl-C would wait for a thread of asyncio's.
                problems = await thread.run(lambda: self._problems(rows))
        except (SchemaRegistryError, CommandError) as error:
            failure = error if isinstance(error, CommandError) else as_command_error(error)
            raise CommandError(
                f"cannot check the topic's schema: {error.message}; --no-schema-check sends without it",
                failure.exit_code,
            ) from error
        if not problems:
            return rows
        refused = sorted(problems) if self._skip_bad else [min(problems)]
        end = len(rows) if self._skip_bad else refused[0]
        bad = [f"{self._noun} {rows.numbers[index]}: {problems[index]}" for index in refused]
        kept = rows.pick(index for index in range(end) if index not in problems)
        return replace(kept, bad=[*bad, *rows.bad])

    def _problems(self, rows: Rows) -> dict[int, str]:
        """Return why records do not fit, by their indexes."""
        columns = {"key": self._destination.keys_of(rows) or (), "value": rows.values}
        problems: dict[int, str] = {}
        for topic, indexes in self._by_topic(rows).items():
            for part in self._parts:
                subject, column = f"{topic}-{part}", columns[part]
                if column and (schemas := self._schemas_of(subject)).exist:
                    text = (
                        f"the {part} was not written with a schema of subject '{subject}'; "
                        f"to encode JSON with it, pass {_FLAGS[part]} {subject}"
                    )
                    problems |= {index: text for index in indexes if not schemas.accept(column[index])}
        return problems

    def _by_topic(self, rows: Rows) -> Mapping[str, Sequence[int]]:
        if (target := self._destination.sole_target(rows)) is not None:
            return {target.topic: range(len(rows))}
        indexes: dict[str, list[int]] = {}
        for index, each in enumerate(self._destination.targets(rows)):
            if each.topic:  # A record without a topic is refused later.
                indexes.setdefault(each.topic, []).append(index)
        return indexes

    def _schemas_of(self, subject: str) -> TopicSchemas:
        if subject not in self._schemas:
            self._schemas[subject] = TopicSchemas(self._registry, subject, timeout_ms=self._timeout_ms)
        return self._schemas[subject]
