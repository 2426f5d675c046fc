"""Warns when `produce` sends records whose timestamps are older than a retention that somebody has set.

This happens when a topic is copied with its original timestamps, or when timestamps are given in seconds
instead of milliseconds and so fall in 1970.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from datetime import UTC, datetime
from typing import TYPE_CHECKING

from streamctl.text import duration_text
from streamkeep_common.waiting import given_names, is_unset

if TYPE_CHECKING:
    from streamctl.formats.rows import Rows
    from streamkeep_proto.v1.coordinator_pb2 import TopicInfo

UNLIMITED = -1
IN_SECONDS = range(10**9, 10**10)
"""The years 2001 to 2286 as Unix times in seconds. Misread as milliseconds, they all fall in 1970."""


def retention_ms(topic: TopicInfo) -> int:
    """Return the topic's `retention_ms`, or UNLIMITED if an old timestamp cannot make a record expire.

    That is so if nobody has set it, or if the topic uses log append time or names its readers.
    """
    if is_unset("retention_ms", given_names(topic.settings)):
        return UNLIMITED
    settings = {setting.name: setting.value for setting in topic.settings}
    if settings.get("timestamp_type") == "append" or settings.get("retain_for"):
        return UNLIMITED
    return int(settings["retention_ms"])


def first_before(timestamps_ms: Sequence[int], bound_ms: int) -> int | None:
    """Return the index of the first timestamp before `bound_ms`, or None."""
    if not timestamps_ms or min(timestamps_ms) >= bound_ms:
        return None
    return next(index for index, time_ms in enumerate(timestamps_ms) if time_ms < bound_ms)


class RetentionWatch:
    """Warns about records whose timestamps are so old that retention will delete them immediately.

    It warns once per topic, and once about timestamps that appear to be in seconds. It does not query the
    cluster: the caller passes each topic's description to `learn`.
    """

    def __init__(self, now_ms: Callable[[], int]) -> None:
        self._now_ms = now_ms
        self._retention_ms: dict[str, int] = {}
        self._has_asked = False

    def learn(self, topic: TopicInfo) -> None:
        self._retention_ms[topic.name] = retention_ms(topic)

    def warning(self, topic: str, rows: Rows) -> str | None:
        """Return a warning if `rows` have timestamps so old that `topic` would soon delete them, or None."""
        if rows.timestamps_ms is None:
            return None
        if not self._has_asked and (question := _unit_question(rows, rows.timestamps_ms)):
            self._has_asked = True
            return question
        kept_ms = self._retention_ms.get(topic, UNLIMITED)
        if kept_ms == UNLIMITED:
            return None
        index = first_before(rows.timestamps_ms, self._now_ms() - kept_ms)
        if index is None:
            return None
        del self._retention_ms[topic]
        moment = datetime.fromtimestamp(rows.timestamps_ms[index] // 1_000, UTC)
        return (
            f"line {rows.numbers[index]} has the timestamp {moment:%Y-%m-%dT%H:%M:%SZ}, but topic "
            f"'{topic}' keeps records for only {duration_text(kept_ms)} (retention_ms), so "
            f"records this old will soon be deleted; `streamctl topic alter {topic} --set "
            "retention_ms=-1` keeps them"
        )


def _unit_question(rows: Rows, timestamps_ms: Sequence[int]) -> str | None:
    if first_before(timestamps_ms, IN_SECONDS.stop) is None:
        return None
    index = next((index for index, time_ms in enumerate(timestamps_ms) if time_ms in IN_SECONDS), None)
    if index is None:
        return None
    warning = f"line {rows.numbers[index]} has timestamp_ms {timestamps_ms[index]}, which is early in 1970"
    return f"{warning}: is it in seconds?"
