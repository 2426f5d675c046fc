"""The options of an application, and the names of its internal topics."""

from __future__ import annotations

from dataclasses import dataclass
from hashlib import sha256
from pathlib import Path
from typing import Literal, get_args

from streamkeep_common.limits import MAX_TOPIC_NAME
from streamkeep_common.topics import about_topic, check_topic_name, late_topic, offsets_topic

Guarantee = Literal["exactly_once", "at_least_once"]
StoreKind = Literal["memory", "sqlite", "rocksdb"]

MAX_APP_NAME = 200
"""The maximum length of an application's name. It leaves room for suffixes in topic names and transactional
ids."""

MAX_ADDRESS = 1_000


@dataclass(frozen=True, slots=True, kw_only=True)
class Options:
    """An application's options, which are described in `App`. Raises ValueError or InvalidTopicNameError if
    one is invalid."""

    name: str
    guarantee: Guarantee
    errors: str
    store: StoreKind
    state_dir: Path
    commit_interval_ms: int
    idle_after_ms: int | None
    max_clock_skew_ms: int
    session_timeout_ms: int | None
    address: str | None = None
    stop_timeout_ms: int | None = None
    is_bounded: bool = False
    """Whether the run has `until="end"`."""
    finish: bool | None = None
    """The argument `finish` of `App.run`."""
    lacks_finish: bool = False
    """Whether the run has `until="end"` without that argument."""
    accepted: frozenset[str] = frozenset()
    """The argument `accept` of `App.run`."""

    def __post_init__(self) -> None:
        check_topic_name(self.name)
        check_topic_name(self.errors)
        if len(self.name) > MAX_APP_NAME:
            raise ValueError(f"the name of an application must have at most {MAX_APP_NAME} characters")
        if self.address is not None and not (
            isinstance(self.address, str) and 0 < len(self.address) <= MAX_ADDRESS
        ):
            raise ValueError(f"address must be text of 1 to {MAX_ADDRESS} characters, not {self.address!r}")
        for option, allowed in (("guarantee", get_args(Guarantee)), ("store", get_args(StoreKind))):
            if getattr(self, option) not in allowed:
                raise ValueError(
                    f"{option} must be one of {', '.join(allowed)}, not {getattr(self, option)!r}"
                )

    @property
    def finishes(self) -> bool:
        return self.finish is not False

    @property
    def dead_letter_topic(self) -> str | None:
        return None if self.errors in ("stop", "skip") else self.errors

    @property
    def own_topics(self) -> list[str]:
        """Return the application's topics that belong to no step."""
        named = [each(self.name) for each in (about_topic, offsets_topic, late_topic)]
        return [*named, *filter(None, [self.dead_letter_topic])]


def internal_topic(app: str, step: str, suffix: Literal["state", "keyed"]) -> str:
    """Return the name of a step's changelog topic, `<app>.<step>.state`, or of its repartition topic,
    `<app>.<step>.keyed`. A name that would be too long is truncated, and a hash keeps it unique.
    """
    stem, room = f"{app}.{step}", MAX_TOPIC_NAME - len(suffix) - 1
    if len(stem) > room:
        stem = f"{stem[: room - 17]}-{sha256(stem.encode()).hexdigest()[:16]}"
    return f"{stem}.{suffix}"
