"""A field that a transform hides reaches no dead letter, and no record is lost for it."""

import json
from dataclasses import dataclass

import pytest

from streamkeep import Producer
from streamkeep.connect import Batch, Record, Refused, Rejected, Sink, Source
from streamkeep.connect.testing import check, run_once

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


@pytest.mark.parametrize("cell", ["4111-1111", "4.111"], ids=["no number", "ambiguous"])
async def test_check_names_an_unreadable_row_without_quoting_it(cluster, tmp_path, cell):
    (tmp_path / "a.csv").write_text(f"card;total\n1,5;2\n2.5;2\n{cell};3\n")
    config = {"path": str(tmp_path), "topic": "checked-rows", "types": {"card": "number"}}
    with pytest.raises(Refused, match=r"^a.csv, line 4: \[hidden\] in column 'card'\D*$"):
        await check(
            cluster.bootstrap, {"name": "rows", "connector": "files", "config": config, "transform": MASK}
        )


@pytest.mark.parametrize("key", ["card", "total,Card"])
async def test_a_files_source_refuses_to_mask_a_field_of_its_key(cluster, tmp_path, key):
    (tmp_path / "a.csv").write_text("card,total\n4111-1111,3\n")
    topic = await cluster.topic()
    config = {"path": str(tmp_path), "topic": topic, "key": key, "settle_seconds": 0}
    definition = {"name": topic, "connector": "files", "config": config}
    for run in (check, run_once):
        with pytest.raises(Refused, match=r"'card' .* keys"):
            await run(cluster.bootstrap, definition | {"transform": MASK})
    assert not await cluster.records(topic)
    for transform in (MASK | {"type": "drop"}, [MASK, f"{__name__}:unwrapped"], MASK | {"fields": ["ssn"]}):
        await check(cluster.bootstrap, definition | {"transform": transform})


@pytest.fixture(params=["source", "sink"])
async def deliver(request, cluster, define, tmp_path):
    """Add rows of plain JSON with these fields, run a masking connector anew, and return all its output."""
    topic, written = await cluster.topic(partitions=1), []

    @dataclass
    class Collecting(Sink):
        async def write(self, records):
            written.extend(records)

    config = {"path": str(tmp_path), "topic": topic, "settle_seconds": 0}
    source, sink = {"name": topic, "connector": "files", "config": config}, define(Collecting, topics=[topic])

    async def run(*layouts, **mask):
        rows = [json.dumps(dict.fromkeys(each.split(), "clear")) for each in layouts]
        if request.param == "source":
            with (tmp_path / "a.jsonl").open("a") as file:
                file.writelines(f"{each}\n" for each in rows)
            await run_once(cluster.bootstrap, source | {"transform": MASK | mask})
            return [json.loads(each.value) for each in await cluster.records(topic)]
        async with Producer(cluster.bootstrap) as producer:
            for each in rows:
                await producer.send(topic, each.encode())
        await run_once(cluster.bootstrap, sink | {"transform": MASK | mask})
        return [json.loads(each.value) for each in written]

    return run


async def test_a_field_that_is_renamed_in_plain_json_is_never_published(deliver):
    await deliver("id card")
    with pytest.raises(Refused, match=r"'card'.*'pan'"):
        await deliver("id card", "id", "id pan")
    with pytest.raises(Refused, match="'pan'"):
        await deliver()
    assert (await deliver(fields=["card", "pan"]))[-1] == {"id": "clear", "pan": "****"}


@pytest.mark.parametrize("unrelated", ["iban", "*"])
async def test_an_optional_hidden_field_stops_only_a_record_that_has_a_new_one_instead(deliver, unrelated):
    assert len(await deliver("id note", "id card coupon", "id", "coupon note")) == 4
    with pytest.raises(Refused, match="'iban'"):
        await deliver("id iban")
    assert len(await deliver(unrelated=[unrelated])) == 5
