"""The messages of a foreign-key join change a row only as its table of transitions says."""

from itertools import product

import pytest
from msgspec.structs import replace

from streamkeep.streams.engine.joined_rows import (
    Change,
    Event,
    JoinedRow,
    Pending,
    Response,
    State,
    answered,
    changed,
    is_transition,
)

JOINED = JoinedRow(b"f", b"left", b"right")
ROWS = {
    State.ABSENT: JoinedRow(),
    State.JOINED: JOINED,
    State.FAILED: replace(JOINED, failed=True),
    State.WITHDRAWN: replace(JOINED, right=None, is_withdrawn=True),
    State.WAITING: replace(JOINED, waiting=b"new"),
    State.HELD: replace(JOINED, waiting=b"new", pending=Pending(b"left", b"right")),
    State.PENDING: replace(JOINED, pending=Pending(b"new", b"right")),
    State.RETRYING: replace(JOINED, pending=Pending(b"left", b"right", is_sent=True)),
}
CHANGES = [Change(b"k", b"f", *each) for each in [(None, None), *product([None, b"f", b"g"], [b"newer"])]]


def test_every_state_is_derived_from_the_stored_fields():
    assert [row.state for row in ROWS.values()] == list(ROWS) == list(State)


@pytest.mark.parametrize("state", State)
def test_updates_and_responses_follow_the_table(state):
    row = ROWS[state]
    for after in (changed(row, each) for each in CHANGES):
        assert is_transition(state, Event.UPDATE, after.state)
        assert is_transition(state, Event.CORRECTION, row.holding(after).state)
    for after in (answered(row, Response(*each)) for each in product([b"f", b"g"], [None, b"newer"])):
        if after is not row and state is not State.HELD:
            assert is_transition(state, Event.RESPONSE, after.state)


def test_only_a_pending_row_is_settled():
    assert [each for each in State if is_transition(each, Event.SETTLE, State.JOINED)] == [State.PENDING]
