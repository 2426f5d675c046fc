"""Decides which copies a prune removes. This module performs no I/O.

Each cluster's copies are counted as if no other had been restored from it. That other may be a rehearsal,
whose copies must not displace the real ones, and no vault can show that it is not.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from streamkeep.backup.reports import BackupError, BackupInfo, PruneReport
from streamkeep.backup.verdicts import History, counted, judge
from streamkeep_common.findings import listed

COPY_FIRST: Final = "Nothing was deleted. First make a newer one with `streamctl backup copy`."


@dataclass(frozen=True, slots=True)
class Rule:
    """Which copies the caller wants removed."""

    keep: int | None
    older_than_ms: int | None
    names: Collection[str]
    plan: PruneReport | None

    def __post_init__(self) -> None:
        if isinstance(self.names, str):
            raise TypeError("names must be a collection of names, not one string")
        if self.keep is None and self.older_than_ms is None and not self.names:
            raise ValueError("say which copies to remove, with keep, older_than_ms or names")
        if (self.keep is not None and self.keep < 1) or (self.older_than_ms or 0) < 0:
            raise ValueError("keep must be at least 1, and older_than_ms at least 0")

    def select(self, clusters: History, now_ms: int) -> list[BackupInfo]:
        """Return the copies to remove. Raises BackupError."""
        copies = [each for own in clusters for each in own]
        if unknown := set(self.names).difference(each.name for each in copies):
            raise BackupError(f"there is no copy named {listed(unknown)}")
        if (newest := newest_whole(clusters)) is not None and newest.name in self.names:
            raise BackupError(f"{newest.name} is the newest whole copy", advice=COPY_FIRST)
        wanted = {*self.names, *self._outdated(clusters, now_ms)}
        if self.plan is not None:
            wanted &= {each.name for each in self.plan.removed}
        return [each for each in copies if each.name in wanted]

    def _outdated(self, clusters: History, now_ms: int) -> set[str]:
        """Return the names of the copies that the count and the age remove. Raises BackupError."""
        if not any(clusters) or (self.keep, self.older_than_ms) == (None, None):
            return set()
        if newest_whole(clusters) is None:
            damaged = counted(judge(clusters)) or [each for own in clusters for each in own]
            raise BackupError(f"no copy is whole: {damaged[-1].problem}", advice=COPY_FIRST)
        outdated = set()
        for own, whole in zip(clusters, _whole_of_each(clusters), strict=True):
            if kept := [each for each in whole if each.name not in self.names][-(self.keep or 1) :]:
                outdated |= {
                    it.name for it in own if it.time_ms < kept[0].time_ms and self._is_old(it, now_ms)
                }
        return outdated

    def _is_old(self, copy: BackupInfo, now_ms: int) -> bool:
        return self.older_than_ms is None or copy.time_ms < now_ms - self.older_than_ms

    def last_with_mirrors(
        self, copies: Sequence[BackupInfo], mirrors: Mapping[str, Collection[str] | None]
    ) -> set[str]:
        """Return the last copy with each topic that a cluster's newest whole copy omits as a mirror.

        That one passes for whole if release 0.7.0 made it, or the bucket had forgotten those topics by then.
        `mirrors` has the omitted mirrors of each readable copy. With None, any topic may be one.
        """
        usable = [each for each in copies if each.name not in self.names and not each.problem]
        if (newest := newest_whole([usable])) is None or newest.is_partial:
            return set()
        omitted, present = mirrors[newest.name], set(newest.topics)
        last_copies = {topic: each.name for each in usable for topic in each.topics if topic not in present}
        return {name for topic, name in last_copies.items() if omitted is None or topic in omitted}


def newest_whole(clusters: History) -> BackupInfo | None:
    """Return the newest copy of the history that counts, and lacks no object."""
    return next((each for each in reversed(counted(judge(clusters))) if not each.problem), None)


def newest_whole_of_each(clusters: History) -> list[BackupInfo | None]:
    return [each[-1] if each else None for each in _whole_of_each(clusters)]


def _whole_of_each(clusters: History) -> list[list[BackupInfo]]:
    """Return each cluster's copies that count and lack no object, judged without its successors' copies."""
    found = []
    for rank, own in enumerate(clusters):
        names = {each.name for each in own if not each.problem}
        whole = [each for each in counted(judge(clusters[: rank + 1])) if each.name in names]
        # An empty copy displaces none with records, which alone tell a cluster from an unused replacement.
        has_records = any(not each.is_empty for each in own)
        found.append([each for each in whole if not (has_records and each.is_empty)])
    return found
