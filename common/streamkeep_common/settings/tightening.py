"""Finds the ways in which new settings let a topic keep less. This module performs no I/O."""

from __future__ import annotations

import math
from collections.abc import Container, Iterator
from typing import NamedTuple

from streamkeep_common.settings.topic import TopicSettings
from streamkeep_common.waiting import AGE_LIMITS

_EFFECTS = {
    "retention_ms": "deletes older records",
    "retention_bytes": "deletes the oldest records of larger partitions",
    "delete_retention_ms": "deletes tombstones sooner",
    "min_compaction_lag_ms": "deletes replaced records sooner",
}


class Tightening(NamedTuple):
    """One setting's new effect. Without `age_ms` or `size_bytes`, it can concern any record."""

    setting: str
    effect: str
    age_ms: int | None = None
    """Records are concerned from this age on."""
    size_bytes: int | None = None
    """Partitions are concerned from this size on."""


def tightenings(
    old: TopicSettings, new: TopicSettings, *, newly_stated: Container[str] = ()
) -> Iterator[Tightening]:
    """Compare a topic's settings. `newly_stated` are those that only had their built-in default before.

    Stating an age limit ends its waiting for readers, and its counting from a record's arrival. So even a
    higher limit can delete records.
    """
    if new.compacts and not old.compacts:
        yield Tightening(
            "cleanup_policy", "deletes all but the latest record of each key, and drops those without a key"
        )
    if new.deletes and not old.deletes and max(new.retention_ms, new.retention_bytes) >= 0:
        yield Tightening("cleanup_policy", "deletes records by age and size")
    in_force = ["retention_ms", "retention_bytes"] if new.deletes else []
    in_force += ["delete_retention_ms", "min_compaction_lag_ms"] if new.compacts else []
    for name in in_force:
        limit = getattr(new, name)
        if is_lowered(old, new, name):
            yield _lowering(name, getattr(old, name), limit)
        elif name in AGE_LIMITS and name in newly_stated and limit >= 0:
            yield Tightening(name, f"{_EFFECTS[name]} without waiting for readers", age_ms=limit)


def _lowering(name: str, old_limit: int, new_limit: int) -> Tightening:
    if name == "retention_bytes":
        return Tightening(name, _EFFECTS[name], size_bytes=new_limit)
    # A record that was stored for ever is concerned however young it is.
    return Tightening(name, _EFFECTS[name], age_ms=None if old_limit < 0 else new_limit)


def is_lowered(old: TopicSettings, new: TopicSettings, name: str) -> bool:
    """Compare a limit for which a negative value means that there is none."""
    before, after = (math.inf if (limit := getattr(each, name)) < 0 else limit for each in (old, new))
    return after < before
