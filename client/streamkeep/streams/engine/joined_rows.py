"""The messages of a foreign-key join, the states of a left row, and the transitions between them.

All are stored as arrays. Earlier releases ignore the fields that were added at the end.
"""

from __future__ import annotations

from enum import Enum, Flag, auto
from functools import cache

from msgspec import Struct
from msgspec.structs import replace

from streamkeep.streams.engine.corrections import Rewrite

OLD_VERSION = "old"
"""The version of a right row that is known only to differ from the running program's."""


class Change(Struct, array_like=True, gc=False):
    """An update of a left row: its key, its previous and its new foreign key, and its new value."""

    key: bytes
    old: bytes | None
    new: bytes | None
    left: bytes | None


class Request(Struct, array_like=True, omit_defaults=True, gc=False):
    """Begins or ends the subscription of the left row `key`. The record's key is the foreign key."""

    key: bytes
    subscribes: bool
    refreshes: bytes | None = None
    """The left row that asks for its right row again, as a correction. `key` is then one that no row has."""


class Response(Struct, array_like=True, omit_defaults=True, gc=False):
    """The right row of a foreign key, or None if there is none. The record's key is the left row's."""

    foreign_key: bytes
    right: bytes | None
    version: str = ""
    """The digest of the code that has computed `right`. Earlier releases send none."""
    corrects: bytes | None = None
    """The foreign key, if this is a correction. `foreign_key` is then one that no row has, so that earlier
    releases drop the response instead of taking it for an update.
    """


class Pending(Struct, array_like=True, frozen=True, gc=False):
    """The newest left and right value of a row, whose result the later steps have yet to get."""

    left: bytes | None
    right: bytes | None
    is_event: bool = False
    """Whether an update of a table is part of it, and not only corrections."""
    rewrite: Rewrite = Rewrite.NOBODY
    is_missed: bool = False
    """Whether a stream may lack the row's current result, because a later step has failed on it."""
    is_sent: bool = False
    """Whether nothing is pending but a retry for such a step."""


class State(Flag):
    """The state of a left row. It is derived from the fields of `JoinedRow`, and is not stored."""

    ABSENT = auto()  # The left table has no such row.
    JOINED = auto()  # The later steps have the result of its newest values, if those have one.
    FAILED = auto()  # `merge` has failed for its newest values, and the error policy was applied.
    WITHDRAWN = auto()  # A correction has deleted its result.
    WAITING = auto()  # Its foreign key has changed, and the first response has yet to arrive.
    HELD = auto()  # It waits likewise, and the response will be part of a correction.
    PENDING = auto()  # It has newer values than its result, which are joined when it is settled.
    RETRYING = auto()  # A later step has failed on its corrected result, and must get it again.


class Event(Enum):
    UPDATE = auto()  # The left table has changed the row.
    RESPONSE = auto()  # The right row of its foreign key has arrived.
    CORRECTION = auto()  # Changed code has computed its left or right value again.
    REVIEW = auto()  # Its result may be of an earlier version of the program.
    SETTLE = auto()  # Its pending values are joined.
    LATER_FAILURE = auto()  # A later step has failed on the result of that.


_UNFINISHED = State.WAITING | State.HELD
_COMPUTED = State.JOINED | State.FAILED | State.PENDING
"""The outcomes of joining. A row is pending if it fails while the two sides run different versions."""

TRANSITIONS: tuple[tuple[State, Event, State], ...] = (
    (~State(0), Event.UPDATE, _COMPUTED | State.ABSENT | State.WAITING),
    (~(State.ABSENT | State.HELD), Event.RESPONSE, _COMPUTED),
    (~State(0), Event.CORRECTION, State.PENDING | State.HELD),
    (~(State.ABSENT | _UNFINISHED), Event.REVIEW, State.PENDING),
    (_UNFINISHED, Event.REVIEW, State.HELD),
    (State.PENDING, Event.SETTLE, _COMPUTED | State.ABSENT | State.WITHDRAWN),
    (State.ABSENT | State.JOINED | State.WITHDRAWN, Event.LATER_FAILURE, State.RETRYING),
)
"""The states in which each event can occur, and the states to which it can lead."""


class JoinedRow(Struct, array_like=True, frozen=True, omit_defaults=True, gc=False):
    """The state of a left row. `left` and `right` are the values that its current result comes from."""

    foreign_key: bytes | None = None
    left: bytes | None = None
    right: bytes | None = None
    waiting: bytes | None = None
    """The row's newest value, if its foreign key has changed and the first response has yet to arrive."""
    failed: bool = False
    """Whether `merge` has failed for `left` and `right`, so that the row has no result."""
    version: str = ""
    """The version of the newest right value, as in `Response`."""
    pending: Pending | None = None
    is_withdrawn: bool = False
    """Whether a correction has deleted the result. If another brings it back, it is not counted again."""

    @property
    def state(self) -> State:
        if self.waiting is not None:
            return State.WAITING if self.pending is None else State.HELD
        if self.pending is not None:
            return State.RETRYING if self.pending.is_sent else State.PENDING
        if self.is_withdrawn:
            return State.WITHDRAWN
        if self.left is None:
            return State.ABSENT
        return State.FAILED if self.failed else State.JOINED

    def newest(self) -> JoinedRow:
        """Return the row as it will be once its pending values have been joined."""
        if self.pending is None:
            return self
        return JoinedRow(
            self.foreign_key, self.pending.left, self.pending.right, self.waiting, False, self.version
        )

    def holding(
        self, newest: JoinedRow, rewrite: Rewrite = Rewrite.NOBODY, *, is_event: bool = False
    ) -> JoinedRow:
        """Return the row with its current result, and with the values of `newest` pending."""
        owed = self.pending or Pending(None, None, is_event=self.waiting is not None)
        pending = Pending(
            newest.left, newest.right, is_event or owed.is_event, max(rewrite, owed.rewrite), owed.is_missed
        )
        return replace(
            self,
            foreign_key=newest.foreign_key,
            waiting=newest.waiting,
            version=newest.version,
            pending=pending,
        )

    def awaits_result(self) -> bool:
        """Return whether the current result is about to be replaced, and not just to be sent again."""
        return self.state in (State.PENDING, State.HELD)

    def is_empty(self) -> bool:
        return self.left is None and self.waiting is None and self.pending is None and not self.is_withdrawn


@cache  # It is asked whenever a row is stored.
def is_transition(before: State, event: Event, after: State) -> bool:
    return any(event is each and before in old and after in new for old, each, new in TRANSITIONS)


def changed(row: JoinedRow, change: Change) -> JoinedRow:
    if change.new is None:
        return JoinedRow(None, change.left)
    if change.new != row.foreign_key or row.waiting is not None:
        # Until the response, the later steps keep the current result, which may be of another version.
        version = row.version if row.pending is None else OLD_VERSION
        return JoinedRow(change.new, row.left, row.right, change.left, row.failed, version)
    return JoinedRow(change.new, change.left, (row.pending or row).right, version=row.version)


def answered(row: JoinedRow, response: Response) -> JoinedRow:
    if (response.foreign_key if response.corrects is None else response.corrects) != row.foreign_key:
        return row
    left = (row.pending or row).left if row.waiting is None else row.waiting
    return JoinedRow(row.foreign_key, left, response.right, version=response.version)
