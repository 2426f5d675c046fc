"""Gives each backup of a history its verdict. This module performs no I/O.

A restore and a copy choose by these verdicts, a prune counts by them, and a new backup reports its own to the
cluster, for health. None of them judges a backup itself, so they cannot disagree on which one matters.
"""

from __future__ import annotations

from collections.abc import Sequence
from enum import Enum
from typing import NamedTuple

from streamkeep.backup.reports import BackupInfo

History = Sequence[Sequence[BackupInfo]]
"""The backups of each cluster, oldest first. A cluster comes after the one from which it was restored."""


class Verdict(Enum):
    """What a backup is worth. Whether its objects are intact is another matter, which only reading shows."""

    WHOLE = "whole"
    """It has every topic that its cluster meant to protect."""
    PARTIAL = "partial"
    """It lacks some, and counts only while no backup is whole."""
    BEFORE_RESTORE = "before the restore"
    """A replacement made it while it was still empty. It never counts."""
    EXPIRED = "expired"
    """It is a predecessor's, and its successor has made one after its expiry. It no longer counts."""
    UNREADABLE = "unreadable"
    """Its own object is damaged, so it may have been any of the others."""


class Judged(NamedTuple):
    """A backup with its verdict."""

    backup: BackupInfo
    verdict: Verdict


def verdict_of(backup: BackupInfo, newer: Sequence[Judged], *, follows_another: bool) -> Verdict:
    """Judge a backup by itself and the `newer` ones of its history, so that a search can stop at any one.

    `follows_another` says whether an earlier cluster of that history is known.
    """
    if not backup.cluster_id:
        return Verdict.UNREADABLE
    if backup.is_empty and (follows_another or _was_restored_later(backup, newer)):
        return Verdict.BEFORE_RESTORE
    if _is_left_behind(backup, newer):
        return Verdict.EXPIRED
    return Verdict.PARTIAL if backup.is_partial else Verdict.WHOLE


def _was_restored_later(backup: BackupInfo, newer: Sequence[Judged]) -> bool:
    return any(each.cluster_id == backup.cluster_id and each.predecessor for each, _ in newer)


def _is_left_behind(backup: BackupInfo, newer: Sequence[Judged]) -> bool:
    """A running cluster removes its expired backups, but nobody does that for a lost one."""
    return backup.expires_ms is not None and any(
        each.cluster_id != backup.cluster_id and backup.expires_ms <= each.time_ms
        for each, verdict in newer
        if verdict in (Verdict.WHOLE, Verdict.PARTIAL)
    )


def judge(history: History) -> list[Judged]:
    """Return all backups of a history with their verdicts, oldest first."""
    judged: list[Judged] = []
    for rank in reversed(range(len(history))):
        for backup in reversed(history[rank]):
            judged.append(Judged(backup, verdict_of(backup, judged, follows_another=any(history[:rank]))))
    return judged[::-1]


def counted(judged: Sequence[Judged]) -> list[BackupInfo]:
    """Return the whole backups, or the partial ones if none is whole. A restore takes the newest of them."""
    whole = [each for each, verdict in judged if verdict is Verdict.WHOLE]
    return whole or [each for each, verdict in judged if verdict is Verdict.PARTIAL]
