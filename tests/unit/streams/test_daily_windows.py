"""Daily windows follow the calendar of their time zone."""

from zoneinfo import ZoneInfo

import pytest

from streamkeep.streams import App, daily
from streamkeep.streams.times import instant_ms
from streamkeep.streams.windows import local_day
from streamkeep_common.limits import MAX_TIMESTAMP_MS


@pytest.mark.parametrize("rekeyed", [False, True])
@pytest.mark.parametrize(
    ("zone", "midnight", "hours"),
    [
        ("Europe/Berlin", "2024-03-31T00:00+01:00", 23),
        ("Europe/Berlin", "2024-10-27T00:00+02:00", 25),
        ("America/Sao_Paulo", "2018-11-04T01:00-02:00", 23),  # There was no midnight.
        ("America/Havana", "2023-11-05T00:00-04:00", 25),  # There were two.
        ("Pacific/Apia", "2011-12-29T00:00-10:00", 24),  # The next day was skipped.
        ("Australia/Lord_Howe", "2024-10-06T00:00+10:30", 23.5),
        ("Etc/GMT+5", "2024-01-01T00:00-05:00", 24),
    ],
)
def test_a_window_is_one_calendar_day(zone, midnight, hours, rekeyed):
    start = instant_ms(midnight)
    end = start + int(hours * 3_600_000)
    app = App("a")
    stream = app.stream("in", key=str, value=str)
    (stream.key_by(str) if rekeyed else stream).window(daily(zone), grace="1ms").count().to("out")
    with app.test() as test:
        for time in (start - 1, start, end, end - 1):
            test.send("in", "k", key="k", at=time)
            test.restart()
        assert [day["end_ms"] for _, day in test.read("out")] == [start]
        test.advance("1ms")
        test.send("in", "k", key="k", at=end - 1)
        assert test.read("out")[1:] == [("k", {"start_ms": start, "end_ms": end, "value": 2})]
        assert test.metrics.late == 1


@pytest.mark.parametrize("time", [0, MAX_TIMESTAMP_MS])
def test_every_timestamp_has_a_day(time):
    start, end = local_day("America/New_York", time)
    assert start <= time < end


@pytest.mark.parametrize("zone", ["Berlin", "Europe", "", "../etc", None])
def test_an_unknown_zone_is_refused(zone):
    with pytest.raises(ValueError, match="not a known time zone"):
        daily(zone)


def test_the_zone_can_be_a_zoneinfo():
    assert daily(ZoneInfo("Europe/Berlin")) == daily("Europe/Berlin")


@pytest.mark.parametrize("zone", ["+02:00", "-05:00", "+0530"])
def test_a_date_with_a_zone_is_the_midnight_of_that_zone(zone):
    assert instant_ms(f"2024-01-01{zone}") == instant_ms(f"2024-01-01T00:00{zone}")
