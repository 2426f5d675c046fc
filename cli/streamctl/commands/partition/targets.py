"""Parses the targets of a reassignment, and resolves their log directories.

`t:0=1,2,3` names a partition and its target replicas. A broker id may be followed by `@` and one of its log
directories. Kafka's plan files are accepted unchanged.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

import click

from streamctl.errors import CommandError, ExitCode
from streamctl.selection.partitions import MAX_ID, is_id, parse_partition
from streamctl.ui.output import note

if TYPE_CHECKING:
    from streamctl.cluster import Cluster
    from streamkeep_common.errors import StreamkeepError
    from streamkeep_proto.v1.broker_pb2 import LogDir

ANY_DIRECTORY = "any"
"""The log directory name that lets the broker choose, as in Kafka's plan files."""

_PLANNED = ("topic", "partition", "replicas", "log_dirs")
"""The fields of a partition in a plan file."""


class Target(NamedTuple):
    """The target replicas of one partition: broker ids, with the preferred leader first.

    Each replica also has the log directory that the user named for it, or "" for any directory.
    """

    replicas: tuple[int, ...]
    directories: tuple[str, ...]


def parse_target(text: str) -> tuple[tuple[str, int], Target]:
    """Parse `TOPIC:NUMBER=BROKER[@DIRECTORY],...`. Raises BadParameter."""
    name, equals, brokers = text.partition("=")
    if not equals:
        raise click.BadParameter(f"'{text}' is not TOPIC:PARTITION=BROKER,..., as in flights:0=1,2,3")
    named = [each.partition("@") for each in brokers.split(",")]
    if not all(is_id(broker) for broker, _, _ in named):
        raise click.BadParameter(f"'{brokers}' is not a list of broker ids, as in 1,2,3")
    replicas = tuple(int(broker) for broker, _, _ in named)
    try:
        partition = parse_partition(name)
    except CommandError as error:
        raise click.BadParameter(error.message) from None
    return partition, Target(replicas, _directories(directory for _, _, directory in named))


def by_partition(targets: Iterable[tuple[tuple[str, int], Target]]) -> dict[tuple[str, int], Target]:
    """Index the targets by partition. Raises UsageError if a partition is named twice."""
    named: dict[tuple[str, int], Target] = {}
    for (topic, partition), target in targets:
        if (topic, partition) in named:
            raise click.UsageError(f"{topic}:{partition} is named twice; specify its replicas only once")
        named[topic, partition] = target
    return named


def read_plan(path: Path) -> Sequence[tuple[tuple[str, int], Target]]:
    """Read a plan file in the JSON format of kafka-reassign-partitions.sh. Raises UsageError.

    The format is {"partitions": [{"topic": "t", "partition": 0, "replicas": [1, 2, 3]}, ...]}. An optional
    "log_dirs" field names a directory, or "any", for each replica.
    """
    try:
        plan = json.loads(path.read_bytes())  # detects UTF-8, UTF-16 and UTF-32
        planned = [_planned(item) for item in plan["partitions"]]
    except (ValueError, KeyError, TypeError, RecursionError) as error:
        reason = f"{error} is missing" if isinstance(error, KeyError) else str(error)
        raise click.UsageError(
            f"{path} is not a plan: {reason}; the expected format is "
            '{"partitions": [{"topic": "t", "partition": 0, "replicas": [1, 2, 3]}]}'
        ) from None
    unread = dict.fromkeys(name for item in plan["partitions"] for name in item if name not in _PLANNED)
    if unread:
        note(
            f"{path}: ignored unknown fields: {', '.join(unread)}; the valid fields are {', '.join(_PLANNED)}"
        )
    return planned


def _planned(item: Mapping[str, Any]) -> tuple[tuple[str, int], Target]:
    replicas = tuple(map(_number, item["replicas"]))
    directories = _directories(map(_text, item.get("log_dirs") or [ANY_DIRECTORY] * len(replicas)))
    if len(directories) != len(replicas):
        raise ValueError(
            f"expected one entry per replica, got {len(directories)} log_dirs for {len(replicas)} replicas"
        )
    return (_text(item["topic"]), _number(item["partition"])), Target(replicas, directories)


def _number(value: object) -> int:
    if type(value) is not int or not 0 <= value <= MAX_ID:
        raise ValueError(f"{json.dumps(value)} is not a valid partition number or broker id")
    return value


def _text(value: object) -> str:
    if not isinstance(value, str):
        raise TypeError(
            f"{json.dumps(value)} is not a name; topics and log directories must be given as strings"
        )
    return value


def _directories(named: Iterable[str]) -> tuple[str, ...]:
    return tuple("" if each == ANY_DIRECTORY else each for each in named)


async def directory_ids(
    cluster: Cluster, targets: Mapping[tuple[str, int], Target]
) -> dict[tuple[str, int], list[bytes]]:
    """Look up the ids of the log directories that the reassignment targets name.

    For each partition that names a directory, return one id per replica, with b"" meaning any directory.
    Raises CommandError if a broker has no such directory, or does not respond.
    """
    naming = {name: target for name, target in targets.items() if any(target.directories)}
    brokers = {
        broker
        for target in naming.values()
        for broker, directory in zip(target.replicas, target.directories, strict=True)
        if directory
    }
    known = await cluster.admin.describe_all_log_dirs(brokers) if brokers else {}
    return {
        name: [
            _directory_id(broker, directory, known) if directory else b""
            for broker, directory in zip(target.replicas, target.directories, strict=True)
        ]
        for name, target in naming.items()
    }


def _directory_id(broker: int, directory: str, known: Mapping[int, list[LogDir] | StreamkeepError]) -> bytes:
    dirs = known[broker]
    if isinstance(dirs, Exception):
        raise CommandError(
            f"could not get the log directories of broker {broker}: {dirs}", ExitCode.UNAVAILABLE
        )
    for each in dirs:
        if directory in (each.path, each.directory_id.hex()):
            return each.directory_id
    paths = ", ".join(each.path for each in dirs)
    raise CommandError(f"broker {broker} has no directory {directory}; it has {paths}", ExitCode.NOT_FOUND)
