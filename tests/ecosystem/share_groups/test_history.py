"""The judge of the share groups trial notices broken promises."""

import pytest

from tests.ecosystem.share_groups.history import REJECTED, Delivery, fate


def confirmed(outcome, count):
    return Delivery(outcome, count, 7, is_confirmed=True)


@pytest.mark.parametrize(
    ("deliveries", "drop", "complaint"),
    [
        ([], None, "never delivered"),
        ([Delivery("accept", 1, 8)], None, "another record's value"),
        ([confirmed("accept", 6)], None, "impossible delivery count"),
        ([confirmed("accept", 1), Delivery("accept", 2, 7)], None, "came again"),
        ([confirmed("accept", 5), confirmed("accept", 5)], None, "came again"),
        ([confirmed("accept", 1), Delivery("accept", 1, 7)], None, "not counted"),
        ([confirmed("release", 5)], None, "without a report"),
        ([confirmed("release", 1)], REJECTED, "never rejected"),
    ],
)
def test_a_broken_promise_is_noticed(deliveries, drop, complaint):
    with pytest.raises(AssertionError, match=complaint):
        fate(7, deliveries, drop)
