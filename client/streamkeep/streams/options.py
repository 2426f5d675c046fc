"""The options of an application, and the names of its internal topics."""

from __future__ import annotations

from dataclasses import dataclass
from hashlib import sha256
from pathlib import Path
from typing import Literal, get_args

from streamkeep_common.limits import MAX_TOPIC_NAME
from streamkeep_common.topics import check_topic_name

Guarantee = Literal["exactly_once", "at_least_once"]
StoreKind = Literal["memory", "sqlite", "rocksdb"]

MAX_APP_NAME = 200
"""Leaves room for a suffix in the names of topics and transactions."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Options:
    """`App` documents them. Raises ValueError or InvalidTopicNameError for one that makes no sense."""

    name: str
    guarantee: Guarantee
    errors: str
    store: StoreKind
    state_dir: Path
    commit_interval_ms: int
    idle_after_ms: int | None
    max_clock_skew_ms: int
    session_timeout_ms: int | None

    def __post_init__(self) -> None:
        check_topic_name(self.name)
        check_topic_name(self.errors)
        if len(self.name) > MAX_APP_NAME:
            raise ValueError(f"the name of an application has at most {MAX_APP_NAME} characters")
        for option, allowed in (("guarantee", get_args(Guarantee)), ("store", get_args(StoreKind))):
            if getattr(self, option) not in allowed:
                raise ValueError(f"{option} is one of {', '.join(allowed)}, not {getattr(self, option)!r}")

    @property
    def dead_letter_topic(self) -> str | None:
        return None if self.errors in ("stop", "skip") else self.errors


def internal_topic(app: str, step: str, suffix: Literal["state", "keyed"]) -> str:
    """`<app>.<step>.<suffix>`. A name that is too long is cut and gets a hash."""
    stem, room = f"{app}.{step}", MAX_TOPIC_NAME - len(suffix) - 1
    if len(stem) > room:
        stem = f"{stem[: room - 17]}-{sha256(stem.encode()).hexdigest()[:16]}"
    return f"{stem}.{suffix}"
