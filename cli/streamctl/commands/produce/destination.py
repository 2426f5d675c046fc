"""Determines the topic and partition of each record that `produce` sends, and checks that they exist."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from itertools import groupby
from typing import NamedTuple

from streamctl.errors import CommandError, ExitCode, as_command_error
from streamctl.formats.rows import Headers, Rows
from streamkeep import Producer
from streamkeep.errors import InvalidTopicNameError, UnknownTopicError
from streamkeep_common.partitioning import KeyHashes

MAX_REFUSALS = 1_000
"""How many nonexistent topics and partitions to remember, so that each is looked up only once."""


REPARTITION = "use --repartition to partition by key, or -p to send all records to one partition"
"""The hint shown when a record names a partition that its destination topic does not have."""


class Refusal(NamedTuple):
    """Why a record cannot be sent to its topic or partition, and the exit code to use.

    `hint` is advice for the user. If it is None, the default advice is shown.
    """

    text: str
    hint: str | None = None
    code: int = ExitCode.FAILED


class Destination:
    """Decides the topic, partition, key and headers of each record that `produce` sends.

    `topic`, `partition` and `key` override those in the input. Without `topic`, each record must name its
    own. `headers` are appended to each record's headers. `find` looks up a topic, and raises CommandError if
    it does not exist. `keeps_partitions` turns `check_keys` off.
    """

    def __init__(
        self,
        find: Callable[[str], Awaitable[object]],
        *,
        topic: str | None,
        partition: int | None = None,
        key: bytes | None = None,
        headers: Headers = (),
        keeps_partitions: bool = False,
    ) -> None:
        self._find = find
        self._topic = topic
        self._partition = partition
        self._key = key
        self._headers = headers
        self._known: set[str] = set() if topic is None else {topic}
        self._refusals: dict[Target, Refusal] = {}
        self._checks_keys = partition is None and not keeps_partitions
        self._partition_counts: dict[str, int] = {}
        self._all_partitioners = [KeyHashes("murmur2"), KeyHashes("crc32")]
        self._partitioners: dict[str, list[KeyHashes]] = {}
        """For each topic, the partitioners that agree with the partitions of all its keys so far."""

    def check(self, count: int) -> None:
        """Raise CommandError if a topic of `count` partitions lacks the partition given with -p."""
        if self._partition is not None and self._partition >= count:
            raise CommandError(_too_few(self._topic, self._partition, count), ExitCode.NOT_FOUND)

    def sole_target(self, rows: Rows) -> Target | None:
        """Return the topic and partition for all of `rows`, or None if records may name their own."""
        if self._topic is None or (self._partition is None and rows.partitions is not None):
            return None
        return Target(self._topic, self._partition)

    def targets(self, rows: Rows) -> list[Target]:
        return targets_of(rows, self._topic, self._partition)

    def keys_of(self, rows: Rows) -> Sequence[bytes | None] | None:
        """Return the records' keys: the key given on the command line, or else those in the input."""
        return rows.keys if self._key is None else [self._key] * len(rows)

    def headers_of(self, rows: Rows) -> Sequence[Headers] | None:
        """Return the records' headers: those in the input, followed by those given on the command line."""
        if not self._headers:
            return rows.headers
        if rows.headers is None:
            return [self._headers] * len(rows)
        return [[*headers, *self._headers] for headers in rows.headers]

    async def refusals(self, producer: Producer, targets: Sequence[Target]) -> Mapping[Target, Refusal]:
        """Return the target topics and partitions that do not exist, each with the error to report."""
        if len(self._refusals) > MAX_REFUSALS:
            self._refusals.clear()
        refused = {}
        for target in dict.fromkeys(targets):
            refusal = self._refusals.get(target) or await self._refusal(producer, target)
            if refusal is not None:
                refused[target] = self._refusals[target] = refusal
        return refused

    def check_keys(self, rows: Rows, targets: Sequence[Target], indexes: Iterable[int]) -> None:
        """Raise CommandError if the topic's producers would send the key of one of these records to another
        partition than the record names. That would split the key's records, as in a copy to more partitions.
        """
        keys = self.keys_of(rows)
        if keys is None or not self._checks_keys:
            return
        for index in indexes:
            (topic, partition), key = targets[index], keys[index]
            if key is None or partition is None:
                continue
            count = self._partition_counts[topic]
            self._partitioners[topic] = [
                hashes
                for hashes in self._partitioners.get(topic, self._all_partitioners)
                if hashes[key] % count == partition or (hashes.randomizes_empty_keys and not key)
            ]
            if not self._partitioners[topic]:
                raise CommandError(
                    f"line {rows.numbers[index]}: its key does not belong in partition {partition} of the "
                    f"{count} of topic '{topic}', so the key's records would be split; use --repartition to "
                    "partition by key, or --keep-partitions if the topic's producers place keys themselves"
                )

    async def _refusal(self, producer: Producer, target: Target) -> Refusal | None:
        if not target.topic:
            return Refusal("the field 'topic' is missing, and no TOPIC was given")
        try:
            if target.topic not in self._known:
                await self._find(target.topic)
                self._known.add(target.topic)
            count = self._partition_counts[target.topic] = await producer.partitions_for(target.topic)
        except CommandError as error:
            return Refusal(error.message, "", error.exit_code)
        except (UnknownTopicError, InvalidTopicNameError) as error:
            return Refusal(str(error), "", as_command_error(error).exit_code)
        if target.partition is None or target.partition < count:
            return None
        hint = "" if target.partition == self._partition else REPARTITION
        return Refusal(_too_few(target.topic, target.partition, count), hint, ExitCode.NOT_FOUND)


def _too_few(topic: str | None, partition: int, count: int) -> str:
    return f"topic '{topic}' has partitions 0 to {count - 1}, not {partition}"


class Target(NamedTuple):
    """A topic and partition. If the partition is None, the key or the producer chooses it."""

    topic: str
    partition: int | None


def targets_of(rows: Rows, topic: str | None, partition: int | None) -> list[Target]:
    """Return each input record's topic and partition. The topic is "" if none is specified.

    `topic` and `partition`, if given, override those in the input.
    """
    count = len(rows)
    topics: Iterable[str | None] = rows.topics or [None] * count if topic is None else [topic] * count
    partitions = rows.partitions or [None] * count if partition is None else [partition] * count
    return [Target(name or "", number) for name, number in zip(topics, partitions, strict=True)]


def group_by_target(targets: Sequence[Target], indexes: Iterable[int]) -> list[tuple[Target, list[int]]]:
    """Group the records at `indexes` by topic and partition, preserving the order within each partition."""
    # A record without a partition may go to any, so it must not be reordered with records that name one.
    sent: list[tuple[Target, list[int]]] = []
    for _, run in groupby(indexes, key=lambda index: targets[index].partition is None):
        by_target: dict[Target, list[int]] = {}
        for index in run:
            by_target.setdefault(targets[index], []).append(index)
        sent += by_target.items()
    return sent
