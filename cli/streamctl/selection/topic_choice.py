"""Selects the topics and partitions that `consume` reads, including those created later.

This module performs no I/O.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from fnmatch import translate

from streamctl.errors import CommandError, ExitCode, unknown_topic
from streamctl.selection.topic_names import is_pattern
from streamkeep import TopicPartition


class TopicChoice:
    """Selects topics by name and shell pattern, or by regular expressions that may match anywhere.

    `partitions` restricts each topic to those partitions; if it is empty, all are read. Raises CommandError
    for an invalid regular expression.
    """

    def __init__(
        self, names: Sequence[str], *, is_regex: bool = False, partitions: Sequence[int] = ()
    ) -> None:
        self._names = [] if is_regex else [name for name in names if not is_pattern(name)]
        self._patterns = [
            _regex(name) if is_regex else re.compile(translate(name))
            for name in names
            if is_regex or is_pattern(name)
        ]
        self._partitions = partitions
        self.text = ", ".join(f"'{name}'" for name in names)

    @property
    def has_patterns(self) -> bool:
        """Whether the selection includes a pattern, which topics that are created later could match."""
        return bool(self._patterns)

    def matches(self, topic: str) -> bool:
        return topic in self._names or any(pattern.search(topic) for pattern in self._patterns)

    def check(self, counts: Mapping[str, int]) -> None:
        """Raise CommandError if a named topic or partition does not exist.

        `counts` has the partition count of each existing topic.
        """
        for name in self._names:
            if name not in counts:
                raise unknown_topic(name, counts)
            for number in self._partitions:
                if number >= counts[name]:
                    raise CommandError(
                        f"topic '{name}' has no partition {number}: it has 0 to {counts[name] - 1}",
                        ExitCode.NOT_FOUND,
                    )

    def select(self, counts: Mapping[str, int]) -> list[TopicPartition]:
        """Return the selected partitions that currently exist."""
        return [
            TopicPartition(topic, number)
            for topic in [*dict.fromkeys(self._names), *self._matched(counts)]
            for number in dict.fromkeys(self._partitions or range(counts.get(topic, 0)))
            if number < counts.get(topic, 0)
        ]

    def _matched(self, topics: Iterable[str]) -> list[str]:
        return [topic for topic in topics if topic not in self._names and self.matches(topic)]


def _regex(text: str) -> re.Pattern[str]:
    try:
        return re.compile(text)
    except re.error as error:
        raise CommandError(f"'{text}' is not a regular expression: {error}", ExitCode.USAGE) from None
