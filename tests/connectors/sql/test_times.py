"""The sink reads times by the shared rules, and does not leave them to the server."""

import pytest

pytestmark = pytest.mark.parametrize("target", ["postgresql", "postgresql-copy"], indirect=True)
SPELLINGS = ["2024-03-25T10:00:00", "2024-03-25T12:00:00+02:00", "20240325T030000-0700", 1711360800000]
CASES = {
    "timestamp": (SPELLINGS, "2024-03-25 10:00:00", [1711360800, "now", "12345-01-01T00:00:00+02:00"]),
    "timestamptz": (SPELLINGS, "2024-03-25 10:00:00Z", ["2024-03-25 10:00:00 CST"]),
    "timestamp[]": ([[each] for each in SPELLINGS], '{"2024-03-25 10:00:00"}', [["01/02/2024"]]),
    "date": (
        [20240325, "2024-03-25T00:00:00+02:00", 1711324800000],
        "2024-03-25",
        [*SPELLINGS, "2024-03-25T23:00:00-07:00", 19807],
    ),
    "time": (["10:00", "12:00:00+02:00", "10:00 AM", "100000"], "10:00:00", ["now", 36000]),
    "time(3)": (["24:00", "24:00:00.000", "23:59:60"], "24:00:00", ["25:00"]),
    "timetz": (["14:30+02", "2:30 PM +02:00", "14:30 CEST"], "14:30+02", ["14:30 CST"]),
    "tsrange": (
        ["[2024-03-25T12:00:00+02:00,)", ' ["2024-03-25 10:00:00",) ', "[1711360800000,)"],
        "[2024-03-25 10:00,)",
        ["[now,)", "[2024-03-25,2024-03-26,2024-03-27)", "empty or not"],
    ),
    "tstzrange": (['(-infinity,"2024-03-25 12:00:00+02"]'], "(-infinity,2024-03-25 10:00Z]", []),
    "daterange": (["EMPTY", "[2024-03-25,20240325)"], "empty", ["[01/02/2024,)", "(,today]"]),
    "tsrange[]": ([["[2024-03-25T12:00+02:00,)", None]], '{"[2024-03-25 10:00,)",NULL}', []),
    "tsmultirange": (
        ["{(,2024-03-25T12:00+02:00), empty, [2024-03-26T00:00Z,)}"],
        "{(,2024-03-25 10:00),[2024-03-26,)}",
        ["{[today,)}"],
    ),
    "nested": ([["2024-03-25T12:00:00+02:00"]], '{"2024-03-25 10:00:00"}', []),
}


@pytest.mark.parametrize("kind", CASES)
async def test_spellings_of_one_time_are_stored_alike_and_doubts_are_rejected(delivery, target, kind):
    good, stored, bad = CASES[kind]
    target.sql(
        "create domain times as timestamp[]",
        "create domain nested as times",
        f"create table items (id int primary key, at {kind})",
        f"alter database {target.name} set timezone = 'Asia/Tokyo'",
    )
    delivery.keep_dead_letters()
    await delivery.run(*enumerate({"at": each} for each in [*good, *bad]))
    assert target.sql(f"select at = '{stored}' from items") == [(True,)] * len(good)
    assert len(delivery.dead_letters()) == len(bad)
