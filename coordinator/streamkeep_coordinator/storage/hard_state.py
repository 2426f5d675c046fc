"""The Raft state that is stored with the log (Raft thesis 3.8): the term, the vote and the commit index."""

from __future__ import annotations

import struct
from typing import NamedTuple

_FIELDS = struct.Struct("<QqQ")
HARD_STATE_BYTES = _FIELDS.size


class HardState(NamedTuple):
    """The term, the vote in that term (0 for none) and a lower bound on the commit index."""

    term: int = 0
    vote: int = 0
    committed_index: int = 0

    def pack(self) -> bytes:
        """Serialize the state as three little-endian 64-bit integers."""
        return _FIELDS.pack(*self)

    def covers(self, promised: HardState) -> bool:
        """Return whether this Raft state is at least as new as `promised`, an earlier saved state.

        It must have a later term, or else the same term, the same vote (if `promised` has one) and a commit
        index that is no lower.
        """
        if self.term != promised.term:
            return self.term > promised.term
        return promised.vote in (0, self.vote) and self.committed_index >= promised.committed_index


NO_STATE = HardState()


def unpack_hard_state(data: bytes) -> HardState:
    """Parse the first HARD_STATE_BYTES of `data`. Raises struct.error if it is too short."""
    return HardState(*_FIELDS.unpack_from(data))
