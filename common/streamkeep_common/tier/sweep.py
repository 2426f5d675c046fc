"""Decides which objects in a partition's folder may be deleted.

Given a committed manifest of generation G, nothing else that was written for a generation up to G is needed
by it or by any later one. Applied to the newest manifest that was committed before the delete delay, this
removes expired objects and orphans alike, and keeps every younger backup whole.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from typing import NamedTuple

from streamkeep_common.tier.manifests import Loaded
from streamkeep_common.tier.names import ManifestName, generation_of, parse_manifest_name
from streamkeep_proto.v1.metadata_pb2 import TierRecord


class Committed(NamedTuple):
    """A manifest that a pointer has named, and since when."""

    name: ManifestName
    time_ms: int


def manifests_in(names: Iterable[str]) -> list[ManifestName]:
    """Return the manifests among the names of a folder, newest generation first."""
    return sorted(filter(None, map(parse_manifest_name, names)), reverse=True)


def committed_history(names: Iterable[str], pointer: TierRecord) -> list[Committed]:
    """Return the pointer's manifest and its ancestors, newest first, as far as the folder still has them."""
    by_token = {each.token: each for each in manifests_in(names)}
    name, time_ms = parse_manifest_name(pointer.manifest), pointer.committed_at_ms
    history = []
    while name is not None:
        history.append(Committed(name, time_ms))
        time_ms = name.parent_ms
        name = by_token.pop(name.parent, None)
    return history


def foreign_manifest(names: Iterable[str], history: Collection[Committed]) -> ManifestName | None:
    """Return a manifest whose parent this cluster never committed, which shows that a clone of it shares the
    folder.

    A failed upload of this cluster always has a committed parent. That cannot be checked for generations
    whose history has been swept.
    """
    tokens = {each.name.token for each in history}
    tokens.update(each.name.parent for each in history)  # the manifests beside a fresh upload share theirs
    oldest = min((each.name.generation for each in history), default=1)
    strangers = (each for each in manifests_in(names) if each.generation > oldest)
    return next((each for each in strangers if each.parent not in tokens), None)


def written_after(names: Iterable[str], time_ms: int) -> ManifestName | None:
    """Return a manifest whose parent was committed after `time_ms`.

    If the topic was deleted here at that time, it lives on in a clone of this cluster.
    """
    return next((each for each in manifests_in(names) if each.parent_ms > time_ms), None)


def oldest_needed(history: Iterable[Committed], cutoff_ms: int) -> ManifestName | None:
    """Return the manifest that was current at `cutoff_ms`, or None if the history begins later."""
    return next((each.name for each in history if each.time_ms <= cutoff_ms), None)


def unneeded(names: Iterable[str], base: Loaded) -> list[str]:
    """Return the names that neither the committed manifest `base` nor any later one needs.

    Names that Streamkeep would not have written are left alone.
    """
    limit = generation_of(base.manifest.name)
    assert limit is not None, "decode_manifest compares the name with the key"
    needed = {each.name for each in base.parts} | {each.name for each in base.manifest.objects}
    written = ((name, generation_of(name)) for name in names if name not in needed)
    return sorted(name for name, generation in written if generation is not None and generation <= limit)
