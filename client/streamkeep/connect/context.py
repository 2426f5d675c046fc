"""The context that a task passes to its connector."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

from streamkeep.connect.notices import Notices
from streamkeep.connect.policy import UNRESTRICTED, Policy
from streamkeep.connect.records import Partition, Record

if TYPE_CHECKING:
    from streamkeep._cluster.client import Client


@dataclass(kw_only=True)
class Context:
    """Information about the running task, which a connector gets as `self.context`. It is set after
    `__init__`, before any other method is called."""

    name: str
    """The connector's name."""
    id: str
    """The connector's unique id of 16 hexadecimal digits, which changes after `delete` or `offsets --reset`.
    Use it as the key of any state in an external system."""
    client: Client
    """The connection to the cluster. Do not close it."""
    once: bool = False
    """True under `streamctl connect run --once`. A source's `read` should then return when it has caught
    up."""
    details: dict[str, object] = field(default_factory=dict)
    """JSON values to show in the connector's status. The connector may change them at any time."""
    lag: int | None = None
    """A source's unread backlog, in any unit, which the source sets itself. If there is lag but no commit for
    a minute, the task's status becomes "stalled"."""
    policy: Policy = UNRESTRICTED
    """The worker's restrictions on what connectors may run and access. Call `check_code(program)` or
    `checked_file(path)` before using a program or path that a setting names.
    """
    routed: Callable[[str], str] = str
    """A function that maps a topic name to the name that it has after the connector's `route` transforms. It
    does not apply custom transforms.
    """
    topics: tuple[str, ...] = ()
    """The topics that the sink subscribes to. Empty if a custom transform might rename topics."""
    topic_pattern: str = ""
    """The sink's topic subscription pattern. Empty if a custom transform might rename topics."""
    dead_letters: str = ""
    """The topic for rejected records. A sink never reads it, even if it matches the sink's
    `topic_pattern`."""
    recoveries: int = 0
    """During a PlannedSink's `store`: how many forced recoveries of the cluster came before the range's last
    offset. A cluster that was restored from a copy uses offsets again, so make this a part of file names."""
    stored: set[str] = field(default_factory=set)
    """Where a PlannedSink may note the files of an unfinished `store`, to skip them in the next attempt.
    An attempt that adds one counts as progress. Remove them when the range is complete."""
    redact: Callable[[str], str] = str
    """A function that removes secrets from a text.

    Errors, statuses and `logging` output are redacted automatically.
    """
    notices: Notices = field(default_factory=Notices)
    """Warnings that stay in the connector's status, even across restarts: `await notices.post(subject, text)`
    adds one, and `await notices.withdraw(subject)` removes it. During `check`, they are only logged."""
    transforms: Sequence[Callable[[Record], Any]] = ()
    """The connector's transforms. The runtime applies them."""
    keeps_earlier_defaults: bool = False
    """Whether 0.8.0 or an earlier release has run this sink. It is set only if the sink's class has
    `has_changed_defaults = True`."""
    partition: Partition | None = None
    """During a Sink's `write`: the partition that the records come from, even if a transform renamed it."""
