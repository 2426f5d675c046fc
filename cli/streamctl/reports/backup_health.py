"""Judges whether a cluster's backups still protect it. This module performs no I/O.

A cluster expects backups if it was told their interval, or else once somebody has made or attempted one.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING

from streamctl.reports import health_kinds as kinds
from streamctl.reports.problems import Problem
from streamctl.text import duration_text, seconds_text
from streamkeep_common.findings import listed
from streamkeep_common.mirroring import MIRROR_STATES
from streamkeep_common.topics import DIVERGED_SUFFIX

if TYPE_CHECKING:
    from streamkeep.admin.tier_status import TierStatus
    from streamkeep_proto.v1.coordinator_pb2 import TopicInfo

ASSUMED_INTERVAL_MS = 86_400_000
MAX_GRACE_MS = 2 * 3_600_000
"""A daily backup is overdue after 26 hours, as in StreamkeepBackupOld, and an hourly one after 3."""
NAME = "schedule"


def expects_backups(status: TierStatus) -> bool:
    if status.backup_interval_ms is not None:
        return status.backup_interval_ms > 0
    return status.last_backup_ms is not None or status.last_attempt in ("whole", "partial", "failed")


def backup_age_text(status: TierStatus) -> str:
    """Return when the last backup was made, as in "12 min ago" or "never"."""
    return "never" if status.last_backup_ms is None else f"{_age(status, status.last_backup_ms)} ago"


def last_backup_text(status: TierStatus) -> str:
    if status.last_backup_ms is None:
        return "no backup has been made"
    return f"the last backup was made {backup_age_text(status)}"


def backup_problems(status: TierStatus, topics: Sequence[TopicInfo]) -> Iterator[Problem]:
    """Yield the warnings about the backups. `status` covers all tiered topics."""
    from streamkeep.admin.settings import has_undecided_tier

    if not expects_backups(status):
        return
    own = [each for each in topics if _is_backed_up(each)]
    forgotten = [it.name for it in own if has_undecided_tier(it) and not it.name.endswith(DIVERGED_SUFFIX)]
    if forgotten:
        yield kinds.BACKUP_INCOMPLETE.of(NAME, topics=forgotten, names=listed(forgotten))
    skipped = {each.name for each in topics}.difference(each.name for each in own)
    if forgotten or _has_records_to_lose(status, skipped):
        yield from _schedule_problems(status)


def _schedule_problems(status: TierStatus) -> Iterator[Problem]:
    # A client that names its topics makes backups without reporting its attempts.
    is_latest = (status.last_attempt_ms or 0) >= (status.last_backup_ms or 0)
    last, opt_out = last_backup_text(status), _opt_out(status)
    if status.last_attempt == "failed" and is_latest:
        age = _age(status, status.last_attempt_ms or 0)
        yield kinds.BACKUP_FAILING.of(NAME, age=age, last=last, opt_out=opt_out)
    elif _is_overdue(status):
        yield kinds.BACKUP_OVERDUE.of(NAME, expectation=_expectation(status), last=last, opt_out=opt_out)


def _is_backed_up(topic: TopicInfo) -> bool:
    """Return whether `backup create` selects this topic unless it is told otherwise."""
    from streamkeep.mirror.config import DRILL_PREFIX, STATE_PREFIX

    is_local = topic.internal or topic.name.startswith((STATE_PREFIX, DRILL_PREFIX))
    return not is_local and topic.mirror.state not in MIRROR_STATES


def _has_records_to_lose(status: TierStatus, skipped: set[str]) -> bool:
    """A new cluster has none, and a standby has only mirrors and what failovers have cut from them."""
    filled = {
        each.topic
        for each in status.partitions
        if each.high_watermark is None or each.high_watermark != each.start_offset
    }
    return any(not name.endswith(DIVERGED_SUFFIX) for name in filled - skipped)


def _allowed_ms(status: TierStatus) -> int:
    interval_ms = status.backup_interval_ms or ASSUMED_INTERVAL_MS
    return interval_ms + min(2 * interval_ms, MAX_GRACE_MS)


def _is_overdue(status: TierStatus) -> bool:
    since_ms = max(status.last_backup_ms or 0, status.backups_due_since_ms or 0) or status.last_attempt_ms
    return since_ms is not None and status.time_ms - since_ms > _allowed_ms(status)


def _expectation(status: TierStatus) -> str:
    interval = duration_text(status.backup_interval_ms or ASSUMED_INTERVAL_MS)
    is_running = status.time_ms - (status.last_attempt_ms or 0) <= _allowed_ms(status)
    if status.last_attempt == "partial" and is_running:
        advice = "the later ones are partial, as `streamctl backup list` shows"
    else:
        advice = "check the timer or job that runs `streamctl backup create`"
    return f"one is expected every {interval}; {advice}"


def _opt_out(status: TierStatus) -> str:
    if status.backup_interval_ms is not None:
        return ""
    return f"; if this cluster needs no backups, run `streamctl tier enable {status.url} --backup-interval 0`"


def _age(status: TierStatus, time_ms: int) -> str:
    return seconds_text(max(0, status.time_ms - time_ms) / 1_000)
