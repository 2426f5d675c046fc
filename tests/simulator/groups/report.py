"""What must have happened in simulations of groups for them to prove anything."""

from __future__ import annotations

REQUIRED = (
    "committed",
    "compacted",
    "commit NotEnoughReplicasError",
    "commit UnknownMemberError",
    "member killed",
    "member stopped",
    "member cut off",
    "group host killed",
    "client stranded",
    "committed offsets read",
    "clock ahead",
    "clock behind",
    "restarted with a wrong clock",
    "fenced",
    "killed",
    "split",
)
"""Over the default seeds of `make sim` none of these may be zero."""
