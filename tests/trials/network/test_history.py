"""The network trial's judge notices each kind of failure."""

import pytest

from tests.trials.network.history import PACE_S, History, Lane, judge_logs

WRITES, READS = Lane("sdk", "write", "0"), Lane("sdk", "read", "group/sdk:0")


def test_a_pause_that_has_not_ended_counts_until_the_end_of_the_period():
    history = History()
    for at_s in (1, 11, 14):
        history.add(WRITES, "0.1", at_s)
    history.add(READS, "0.1", 1)
    assert history.pauses(10, 20) == {WRITES: 6 - PACE_S, READS: 10 - PACE_S}


def test_a_group_must_receive_every_acknowledged_record():
    history = History()
    history.add(WRITES, "0.1", 1)
    history.add(WRITES, "0.2", 2)
    history.add(READS, "0.2", 3)
    assert history.unread(history.acknowledged()) == ["group/sdk:0 has not received 0.1"]


@pytest.mark.parametrize(
    ("log", "finding"),
    [
        (["0.2"], "sdk:0 lacks 0.1, which were acknowledged"),
        (["0.1"], "sdk:0 lacks 0.2, which were read"),
        (["0.1", "0.2", "0.2"], "sdk:0 has 0.2 after 0.2"),
        (["0.2", "0.1"], "sdk:0 has 0.1 after 0.2"),
    ],
)
def test_lost_repeated_and_reordered_records_are_found(log, finding):
    assert judge_logs({"sdk:0": log}, {"sdk:0": {"0.1"}}, {"sdk:0": {"0.2"}}) == [finding]


def test_half_a_transaction_is_found_unless_it_is_the_latest():
    logs = {"sdk-transactions:0": ["0.1", "0.2", "0.3"], "sdk-transactions:1": ["0.2"]}
    assert judge_logs(logs, {}, {}) == [
        "sdk-transactions:1 lacks 0.1, which are committed in another partition"
    ]
