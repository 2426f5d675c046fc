"""The consumer's options and their validation."""

from __future__ import annotations

import random
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, fields
from datetime import timedelta
from typing import Any, Literal, TypedDict

from streamkeep.consumer.interceptors import ConsumerInterceptor
from streamkeep.offsets import Isolation, isolation_level
from streamkeep.security import Credentials, Tls
from streamkeep_common.limits import MIB
from streamkeep_common.seams.clock import Clock
from streamkeep_common.seams.network import Network

Reset = Literal["error", "earliest", "latest"]

MAX_WINDOW_BYTES = 8 * MIB
"""The most bytes that one partition may prefetch, however few partitions are assigned."""

GroupStart = Literal["earliest", "latest", "error"] | timedelta
"""Where a group starts in a partition without a committed offset, like Kafka's `auto.offset.reset`. With a
timedelta, such as one hour, it starts at the records from that long ago.
"""

Assignor = Literal["sticky", "range", "round-robin"]

MAX_PROCESSING_MS = 300_000
"""The default limit on the time between two reads, after which a consumer leaves its group, like Kafka's
`max.poll.interval.ms`.
"""

FETCH_BUFFER_BYTES = 32 * MIB
"""The default limit on a consumer's prefetched bytes."""


class ConsumerArguments(TypedDict, total=False):
    """The arguments of `Consumer` that do not depend on its key and value types. `Consumer` documents
    them."""

    reset: Reset
    isolation: Isolation
    fetch_buffer_bytes: int
    rack: str
    null_headers: bool
    idle_timeout_ms: int | None
    request_timeout_ms: int | None
    group: str
    start: GroupStart
    commit_interval_ms: int | None
    max_processing_ms: int | None
    session_timeout_ms: int | None
    instance_id: str
    client_id: str
    assignor: Assignor
    interceptors: Sequence[ConsumerInterceptor]
    tls: Tls | None
    credentials: Credentials | None
    network: Network | None
    clock: Clock | None
    rng: random.Random | None


def _check_group_start(start: object) -> None:
    """Raise ValueError unless `start` is a valid GroupStart."""
    is_ago = isinstance(start, timedelta) and start > timedelta(0)
    if not is_ago and start not in ("earliest", "latest", "error"):
        raise ValueError(
            f"start must be 'earliest', 'latest', 'error' or a positive timedelta, not {start!r}"
        )


@dataclass(frozen=True, slots=True, kw_only=True)
class GroupOptions:
    """The group options of `Consumer`. Raises ValueError if one is invalid."""

    group: str = ""
    start: GroupStart = "earliest"
    commit_interval_ms: int | None = None
    max_processing_ms: int | None = MAX_PROCESSING_MS
    session_timeout_ms: int | None = None
    instance_id: str = ""
    client_id: str = ""
    assignor: Assignor = "sticky"

    def __post_init__(self) -> None:
        _check_group_start(self.start)
        for name in ("commit_interval_ms", "max_processing_ms", "session_timeout_ms"):
            given = getattr(self, name)
            if given is not None and given < 1:
                raise ValueError(f"{name} must be positive, or None")
        if self.assignor not in ("sticky", "range", "round-robin"):
            raise ValueError(f"assignor must be sticky, range or round-robin, not '{self.assignor}'")
        if not self.group:
            for name in ("commit_interval_ms", "instance_id"):
                if getattr(self, name):
                    raise ValueError(f"{name} needs a group; pass Consumer(..., group='name')")


@dataclass(frozen=True, slots=True, kw_only=True)
class ConsumerOptions:
    """The options that `Consumer` documents. Raises ValueError if one is invalid."""

    reset: Reset = "error"
    isolation: Isolation = "read_committed"
    fetch_buffer_bytes: int = FETCH_BUFFER_BYTES
    rack: str = ""
    null_headers: bool = False
    idle_timeout_ms: int | None = None
    request_timeout_ms: int | None = None
    group: GroupOptions = GroupOptions()

    @classmethod
    def of(cls, arguments: Mapping[str, Any]) -> ConsumerOptions:
        """Build the options from the keyword arguments of `Consumer`."""
        group = GroupOptions(**{each.name: arguments[each.name] for each in fields(GroupOptions)})
        own = {each.name: arguments[each.name] for each in fields(cls) if each.name != "group"}
        return cls(**own, group=group)

    def window_bytes(self, partitions: int) -> int:
        """Return how many bytes each partition may prefetch when this many are assigned."""
        return min(MAX_WINDOW_BYTES, max(1, self.fetch_buffer_bytes // max(1, partitions)))

    def __post_init__(self) -> None:
        isolation_level(self.isolation)
        if self.reset not in ("error", "earliest", "latest"):
            raise ValueError(f"reset must be error, earliest or latest, not '{self.reset}'")
        if self.fetch_buffer_bytes < 1:
            raise ValueError("fetch_buffer_bytes must be positive")
        if self.idle_timeout_ms is not None and self.idle_timeout_ms < 1:
            raise ValueError("idle_timeout_ms must be positive")
        if self.request_timeout_ms is not None and self.request_timeout_ms < 1:
            raise ValueError("request_timeout_ms must be positive")
