"""Computes the high watermark from replica ids and acknowledged log end offsets.

This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence


def least_acknowledged_end(
    acknowledged_ends: Mapping[int, int],
    *,
    committed: Sequence[int],
    additions: Sequence[int] = (),
    required: int,
) -> int | None:
    """Return the lowest offset that all in-sync replicas have acknowledged, which is the new high watermark.

    Both the `committed` ISR and the proposed `additions` count (the maximal ISR of KIP-497 and KAFKA-8090).
    Returns None, so that the high watermark stays in place, if one of them has acknowledged nothing yet. Also
    returns None while the committed ISR alone has fewer than `required` members (KIP-966).
    """
    if len(committed) < required:
        return None
    least: int | None = None
    for replica in (*committed, *additions):
        end = acknowledged_ends.get(replica)
        if end is None:
            return None
        if least is None or end < least:
            least = end
    return least
