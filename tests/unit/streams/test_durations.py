"""Streams reads durations as settings do, and names its steps as earlier releases did."""

import pytest

from streamkeep.streams.times import duration_ms, duration_text


@pytest.mark.parametrize(("given", "name"), [("7d", "7d"), ("2w", "14d"), ("1h30m", "90m"), ("0ms", "0s")])
def test_a_step_is_named_in_the_largest_unit_up_to_days(given, name):
    assert duration_text(duration_ms(given, "size")) == name
