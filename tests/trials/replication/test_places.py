"""The judge of a group's places sees what must not be, and nothing in a group that is well."""

from __future__ import annotations

from tests.trials.replication.judge import Reading
from tests.trials.replication.places import Places

A, B = Reading("a", 0), Reading("b", 0)


def test_members_that_follow_each_other_may_read_again_what_was_not_committed() -> None:
    places = Places(1)
    places.read(A, [0, 1, 2])
    places.committed(A, 2, might=places.may_commit(A))
    places.read(B, [2, 3])
    assert (places.findings, places.read_again, places.read_to) == ([], 1, [4])


def test_what_was_committed_is_not_read_again() -> None:
    places = Places(1)
    places.read(A, [0, 1, 2])
    places.committed(A, 3, might=True)
    places.read(B, [2])
    assert places.findings == ["partition 0: b was handed 2 first; 3 was committed"]


def test_nothing_is_left_out() -> None:
    places = Places(1)
    places.read(A, [0])
    places.read(B, [2])
    assert places.findings == ["partition 0: b was handed 2; the group had read up to 1"]


def test_who_was_followed_reads_and_commits_nothing_more() -> None:
    places = Places(1)
    places.read(A, [0])
    places.read(B, [0])
    places.read(A, [1])
    places.committed(A, 2, might=places.may_commit(A))
    assert places.findings == [
        "partition 0: a was handed 1 after b had begun to read there",
        "partition 0: a could commit 2 after another had begun to read there",
    ]
