"""Every spelling of a time is read as that time, or rejected with the setting that resolves it."""

import json
import random
from datetime import UTC, datetime, timedelta, timezone
from decimal import Decimal

import pytest

from streamkeep.connect import Record, Rejected
from streamkeep.connect.connectors.files.writing.folder_columns import FolderColumns
from streamkeep.connect.connectors.files.writing.layout import Layout
from streamkeep.connect.connectors.files.writing.paths import Level
from streamkeep.connect.settings.transforms import Cast
from streamkeep.datatypes.declarations import ColumnType
from streamkeep.datatypes.times import EPOCH, check_formats, read_date, read_instant
from streamkeep_common.settings.moments import TimeError

MICROSECOND = timedelta(microseconds=1)
UNITS = {"seconds": 6, "milliseconds": 3, "microseconds": 0, "nanoseconds": -3}


def moments(seed, first_year=1, last_year=9999):
    rng = random.Random(seed)
    for _ in range(300):
        year = rng.choice([first_year, last_year, rng.randint(first_year, last_year)])
        start = datetime(year, 1, 2, tzinfo=UTC)
        yield rng, start + rng.randrange(362 * 86_400 * 10**6) * MICROSECOND


def test_every_iso_spelling_and_offset_gives_the_same_instant():
    for rng, moment in moments(1):
        local = moment.astimezone(timezone(timedelta(minutes=rng.randrange(-14 * 60, 14 * 60, 15))))
        text = local.isoformat(timespec="microseconds")
        day, clock, offset = text[:10], text[11:26], text[26:]
        for spelling in (
            text,
            f"{day} {clock}999 {offset}",
            f"{day}t{clock.replace('.', ',')}{offset.removesuffix(':00')}",
            f"{day.replace('-', '')}T{(clock + offset).replace(':', '')}",
            moment.isoformat().removesuffix("+00:00") + rng.choice(["", "Z", " UTC"]),
        ):
            assert read_instant(spelling) == moment, spelling


@pytest.mark.parametrize("unit", UNITS)
def test_a_number_in_a_given_unit_is_exact_as_number_and_as_text(unit):
    for _, moment in moments(2):
        number = Decimal((moment - EPOCH) // MICROSECOND).scaleb(-UNITS[unit])
        assert read_instant(number, unit) == read_instant(f"{number:f}", unit) == moment


def test_without_a_setting_only_milliseconds_are_read():
    for _, moment in moments(3, 1980, 2099):
        microseconds = (moment - EPOCH) // MICROSECOND
        assert read_instant(str(microseconds // 1000)) == moment - microseconds % 1000 * MICROSECOND
        others = [microseconds // 10**6, microseconds, microseconds * 1000, (moment - EPOCH).days]
        for other in [
            *others,
            *(moment.strftime(each) for each in ("%Y%m%d%H%M", "%Y%m%d%H%M%S", "%d/%m/%Y")),
        ]:
            with pytest.raises(TimeError, match="time_format"):
                read_instant(other)


@pytest.mark.parametrize(
    ("value", "time_format", "expected"),
    [
        (20240325, None, "2024-03-25T00:00:00"),
        (19807, "days", "2024-03-25T00:00:00"),
        (20240325103000, "%Y%m%d%H%M%S", "2024-03-25T10:30:00"),
        ("2024-03-24T24:00:00", "seconds", "2024-03-25T00:00:00"),
        ("2024-03-25 11:00 Europe/Berlin", None, "2024-03-25T10:00:00"),
        ("2024-10-27T02:30+01:00[Europe/Berlin]", None, "2024-10-27T01:30:00"),
        ("2024-03-25 10:00 PM", None, "2024-03-25T22:00:00"),
        ("2024-03-25 12:30:00am -02:00", None, "2024-03-25T02:30:00"),
        ("2024-03-25 10:00 EDT", None, "2024-03-25T14:00:00"),
        ("2024-07-25 10:00:00.0 CEST", None, "2024-07-25T08:00:00"),
        ("2024-03-25+02:00", None, "2024-03-24T22:00:00"),
        (3252024, "%m%d%Y", "2024-03-25T00:00:00"),
        (352024, "%m%d%Y", "2024-03-05T00:00:00"),
    ],
)
def test_other_spellings(value, time_format, expected):
    assert read_instant(value, time_format).isoformat() == f"{expected}+00:00"


@pytest.mark.parametrize(
    "value",
    [
        *(True, None, "", "now", "1e99", "9" * 5000, "2024-02-30", "2024-03-25T10:30.5", "2024-03-25T25:00"),
        *("2024-03-25 10:00 CST", "2024-10-27 02:30 Europe/Berlin", "9999-12-31T23:00-05:00"),
        *("2024-03-25 13:00 AM", "2024-03-25T24:00:00.5", "2024-03-25 10:00 IST", "2024-03-25-10"),
    ],
    ids=lambda value: repr(value)[:40],
)
def test_what_is_not_one_time_is_rejected(value):
    with pytest.raises(TimeError):
        read_instant(value)


def test_a_day_that_depends_on_the_zone_is_not_guessed():
    with pytest.raises(TimeError, match="cast"):
        read_date("2024-03-25T23:00:00-07:00")


@pytest.mark.parametrize(
    ("value", "time_format"),
    [
        ("2024-03-25T00:00:00+02:00", None),
        ("2024-03-25+02:00", None),
        ("2024-03-25 00:00 Europe/Berlin", None),
        ("2024-03-25T23:00:00-07:00", "%Y-%m-%dT%H:%M:%S%z"),
    ],
)
def test_local_midnight_or_a_format_gives_the_day_as_it_is_written(value, time_format):
    assert read_date(value, time_format).isoformat() == "2024-03-25"


def test_digits_that_fit_a_format_in_two_ways_are_rejected():
    with pytest.raises(TimeError):
        read_instant("2024111", "%Y%m%d")


@pytest.mark.parametrize("formats", ["ms", "%H:%M", {"at": "%Y %Z"}])
def test_a_bad_setting_is_named(formats):
    with pytest.raises(ValueError, match="time_format"):
        check_formats(formats)


def test_the_transform_and_the_file_sinks_share_the_rules():
    record = Record("t", b'{"at": "1711120812"}', timestamp_ms=0)

    def arrange(time_format):
        layout = Layout(
            file_format="parquet",
            levels=[Level("day(at)", time_format)],
            declared={"at": ColumnType("timestamp")},
            metadata=True,
            time_formats=time_format,
        )
        return layout.arrange([record], FolderColumns(), "lake")

    with pytest.raises(Rejected, match="time_format"):
        Cast({"at": "timestamp"})(record.copy())
    with pytest.raises(Rejected, match="time_format"):
        arrange(None)
    assert list(arrange({"at": "seconds"}).folders) == ["at_day=2024-03-22/"]
    assert json.loads(Cast({"at": "timestamp"}, "seconds")(record).value) == {"at": "2024-03-22T15:20:12Z"}
