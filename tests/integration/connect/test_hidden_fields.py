"""A field that a transform hides reaches no dead letter, and no record is lost for it."""

from dataclasses import dataclass

import pytest

from streamkeep.connect import Batch, Record, Refused, Rejected, Sink, Source
from streamkeep.connect.testing import run_once

MASK = {"type": "mask", "fields": ["card"]}
CAST = {"type": "cast", "fields": {"total": "int"}}
ROW = '{"card":"4111-1111","total":"x"}'
MASKED = b'{"card":"****","total":"x"}'


def unwrapped(record):
    raise ValueError(record.value)


async def letters(cluster, definition):
    topic = f"{definition['name']}.rejected"
    await run_once(cluster.bootstrap, definition | {"dead_letters": topic})
    records = await cluster.records(topic)
    assert "4111" not in repr([(each.value, list(each.headers)) for each in records])
    return [(each.value, dict(each.headers)) for each in records]


@pytest.mark.parametrize(
    ("transform", "value"),
    [
        (MASK, MASKED),
        ([CAST, MASK], MASKED),
        ({"type": "keep", "fields": ["total"]}, b'{"total":"x"}'),
        ([f"{__name__}:unwrapped", {"type": "drop", "fields": ["card"]}], b""),
    ],
)
async def test_a_sinks_letter_is_hidden_or_points_to_its_input(cluster, define, fill, transform, value):
    @dataclass
    class Picky(Sink):
        async def write(self, records):
            raise Rejected("no", *range(len(records)))

    topic = await fill([ROW, "card 4111-1111"], partition=0)
    found = await letters(cluster, define(Picky, topics=[topic], transform=transform))
    by_offset = {headers["error.offset"]: (it, "error.withheld" in headers) for it, headers in found}
    assert by_offset == {b"0": (value, not value), b"1": (b"", True)}


async def test_an_unreadable_row_is_named_but_not_quoted(cluster, tmp_path):
    (tmp_path / "a.csv").write_text("card,total\n1,2\n4111-1111,3\n5,4111-1111,6\n")
    config = {
        "path": str(tmp_path),
        "topic": "hidden-rows",
        "types": {"card": "number"},
        "settle_seconds": 0,
    }
    found = await letters(
        cluster, {"name": "rows", "connector": "files", "config": config, "transform": MASK}
    )
    assert [(value, headers["line"]) for value, headers in found] == [(b"", b"3"), (b"", b"4")]
    assert b"[hidden] in column 'card'" in found[0][1]["error.message"]


async def test_a_source_stops_rather_than_withhold_the_only_copy(cluster, define):
    topic, values = await cluster.topic(), [ROW.encode()]

    @dataclass
    class Fleeting(Source):
        async def read(self, _part, _offset):
            yield Batch([Record(topic, each) for each in values], 1)

    ((value, headers),) = await letters(cluster, define(Fleeting, transform=[CAST, MASK]))
    assert (value, headers["error.message"]) == (MASKED, b"field 'total' cannot be cast to int")
    values.append(b"card 4111-1111")
    with pytest.raises(Refused, match="hidden fields"):
        await letters(cluster, define(Fleeting, transform=MASK))
