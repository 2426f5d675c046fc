"""A value that its column would round is a failed record, unless its further digits mean nothing."""

import tomllib

import pytest

from streamkeep.connect import Record, Rejected
from streamkeep.connect.connectors.sql.rounding import postgresql_rounding, reject_rounded
from streamkeep.connect.connectors.sql.rows import Column, Table, parse, text_of
from streamkeep.connect.connectors.sql.settings import Settings
from streamkeep.datatypes.declarations import HINTS_HEADER

CENTS, FLOAT, DOUBLE = ("numeric_out", (20 << 16 | 2) + 4), ("float4out", -1), ("float8out", -1)
SECONDS, TIMESTAMP, DATE = ("timestamp_out", 0), ("timestamp_out", -1), ("date_out", -1)
NANOSECONDS, THIRD = b'"2024-03-25T10:00:00.123456789Z"', b"0." + b"3" * 28
WHOLE_SECONDS, MINUTES, DAYS, YEARS = (
    ("interval_out", each) for each in (0x7FFF0000, 0x0C00FFFF, 0x0008FFFF, 0x0004FFFF)
)


def check(kind, *records, key=(), **settings):
    column = Column(text_of, False, False, rounds=postgresql_rounding(*kind))
    settings = Settings("sqlite://", **settings)
    entries = [parse(position, each, settings) for position, each in enumerate(records)]
    reject_rounded(Table("t", {"v": column}, key), entries, records, settings)


def row(value, headers=()):
    return Record("t", b'{"V":%b}' % value, headers=headers)


@pytest.mark.parametrize(
    ("kind", "value"),
    [
        (CENTS, b"0.001"),
        (CENTS, b"[1.5, 0.001]"),
        (CENTS, b"0.3333333333333333"),
        (CENTS, b'"12345678901234.004"'),
        (FLOAT, b"16777217"),
        (DOUBLE, b"9007199254740993"),
        (DOUBLE, THIRD),
        (SECONDS, b'"2024-03-25T23:59:59.7Z"'),
        (SECONDS, b"1711360800700"),
        (SECONDS, b'[1711360800000,"1711360800700"]'),
        ((*SECONDS, "seconds"), b"1711360800.7"),
        (WHOLE_SECONDS, b'"PT1.5S"'),
        (WHOLE_SECONDS, b'["PT1S", "1 day 00:00:01.5"]'),
        (WHOLE_SECONDS, b"1.5"),
        (MINUTES, b'"-PT1H30M20S"'),
        (MINUTES, b'"01:30:20"'),
        (DAYS, b'"PT48H"'),
        (YEARS, b'"P18M"'),
        (DATE, b'"2024-03-25T10:30:00"'),
        (DATE, b'["2024-03-25", "2024-03-25 00:00:00.5Z"]'),
        (DATE, b"1711360800000"),
        ((*DATE, "%d.%m.%Y %H"), b'"25.03.2024 10"'),
    ],
)
def test_a_value_that_would_be_rounded_fails_until_the_advice_is_followed(kind, value):
    records = [row(b"0"), row(value), row(b"null"), row(value)]
    with pytest.raises(Rejected, match="column 'v'") as error:
        check(kind, *records, rounded_columns=["other"])
    assert error.value.indexes == (1, 3)
    advice = tomllib.loads(str(error.value).split("`")[1])
    assert advice == {"rounded_columns": ["other", "v"]}
    check(kind, *records, **advice)


@pytest.mark.parametrize(
    ("kind", "record"),
    [
        (CENTS, row(b'"1.500"')),
        (CENTS, row(b"0.30000000000000004")),
        (FLOAT, row(b"0.10000000149011612")),
        (DOUBLE, row(THIRD, [(HINTS_HEADER, b"V=decimal")])),
        (TIMESTAMP, row(NANOSECONDS)),
        (SECONDS, row(b"1711360800000")),
        ((*SECONDS, "seconds"), row(b"1711360801")),
        (("interval_out", -1), row(b'"PT0.123456789S"')),
        (WHOLE_SECONDS, row(b'"1.5 hours"')),
        (MINUTES, row(b'"P1M2DT5400S"')),
        (DAYS, row(b"5")),
        (YEARS, row(b'"P24M"')),
        (DATE, row(b'["2024-03-25", 20240325, "infinity", "0044-03-15 BC"]')),
        (DATE, row(b'"2024-03-25T00:00:00+02:00"')),
        (DATE, row(b"1711324800000")),
        ((*DATE, "days"), row(b"19807")),
    ],
)
def test_the_noise_of_floats_quotients_and_clocks_is_no_loss(kind, record):
    check(kind, record)


@pytest.mark.parametrize("record", [row(NANOSECONDS), Record("t", None, NANOSECONDS.strip(b'"'))])
def test_a_key_is_never_rounded_into_another_rows(record):
    with pytest.raises(Rejected, match="column 'v'"):
        check(TIMESTAMP, record, key=("v",))
