"""Records become columns without loss, and a record that does not fit is named."""

from __future__ import annotations

import math
from datetime import UTC, date, datetime
from decimal import Decimal

import pyarrow as pa
import pytest

from streamkeep import ConsumedBatch, TopicPartition
from streamkeep.datatypes.inference import MAX_MEMBERS
from streamkeep.tables import ColumnError, to_arrow
from streamkeep.tables.columns import RECORD_COLUMNS, Sample
from streamkeep.tables.decoding import Decoder


def batch(*values, keys=None, headers=None, partition=2) -> ConsumedBatch:
    return ConsumedBatch(
        TopicPartition("t", partition),
        offsets=range(10, 10 + len(values)),
        timestamps_ms=[5] * len(values),
        keys=keys,
        values=values,
        headers=headers or {},
        leader_epoch=1,
        next_offset=10 + len(values),
        size_bytes=0,
    )


def decoder_after(sampled: bytes, on_error="raise") -> Decoder:
    sample = Sample(None)
    sample.add([], [sampled])
    return Decoder(sample.columns(), sample.columns().schema, on_error)


def test_fields_come_first_and_a_tombstone_has_null_fields() -> None:
    rows = to_arrow(batch(b'{"a": 1}', None, keys=[b"k", None], headers={1: [("h", b"\xff")]})).to_pylist()
    common = {"_partition": 2, "_timestamp": datetime(1970, 1, 1, 0, 0, 0, 5_000, UTC)}
    header = {"name": "h", "value": b"\xff"}
    assert list(rows[0]) == ["a", *RECORD_COLUMNS]
    assert rows == [
        {"a": 1, "_offset": 10, "_key": "k", "_value": '{"a": 1}', "_headers": [], **common},
        {"a": None, "_offset": 11, "_key": None, "_value": None, "_headers": [header], **common},
    ]


@pytest.mark.parametrize(
    ("texts", "kind", "expected"),
    [
        (["9223372036854775807", "null"], pa.int64(), [2**63 - 1, None]),
        (["1", "0.1", "-Infinity"], pa.float64(), [1.0, 0.1, -math.inf]),
        (["true"], pa.bool_(), [True]),
        (["null"], pa.string(), [None]),
        (["9007199254740993", "0.5"], pa.decimal128(38, 1), [2**53 + 1, Decimal("0.5")]),
        (["18446744073709551616", "-9", "null"], pa.decimal128(38, 0), [2**64, -9, None]),
        (["18446744073709551616", '"NA"', '"?"'], pa.string(), ["18446744073709551616", "NA", "?"]),
        (["0.12345678901234567890123"], pa.decimal128(38, 23), [Decimal("0.12345678901234567890123")]),
        (['"NA"', "3", '{"b": [1.50]}'], pa.string(), ["NA", "3", '{"b":[1.50]}']),
    ],
)
def test_the_inferred_type_holds_every_sampled_value_exactly(texts, kind, expected) -> None:
    column = to_arrow(batch(*(f'{{"a": {text}}}'.encode() for text in texts)))["a"]
    assert (column.type, column.to_pylist()) == (kind, expected)


@pytest.mark.parametrize(
    ("sampled", "later"),
    [
        *(("1", later) for later in ("1.6", '"12"', '"NA"', "true", "[1]", "9223372036854775808", "NaN")),
        *(("0.5", later) for later in ("9007199254740993", "0.12345678901234567890123", "1e999", "true")),
        *(("18446744073709551616", later) for later in ("0.5", '"12"', "true", "1e38", "NaN")),
        ("true", "1"),
    ],
)
def test_a_value_that_does_not_fit_is_named_by_partition_and_offset(sampled: str, later: str) -> None:
    good, bad = (f'{{"a": {text}}}'.encode() for text in (sampled, later))
    with pytest.raises(ColumnError, match=r"partition 4, offset 11: field 'a'.*columns=.*on_error") as raised:
        decoder_after(good).decode([batch(good), batch(good, bad, bad, partition=4)])
    assert (raised.value.partition, raised.value.offset, raised.value.field) == (4, 11, "a")


@pytest.mark.parametrize(
    "bad", [b"", b"[]", b"null", b'{"a":1}{"a":2}', b'{"a":', b'{"b":' + b"[" * 99_999, b"\xff"], ids=len
)
def test_a_value_that_is_no_object_fails_or_becomes_null_without_shifting_rows(bad: bytes) -> None:
    records = [batch(b'{"a": 1}', bad, b'{"a": 3}')]
    with pytest.raises(ColumnError, match="offset 11"):
        decoder_after(b'{"a": 1}').decode(records)
    decoder = decoder_after(b'{"a": 1}', "null")
    assert decoder.decode(records)["a"].to_pylist() == [1, None, 3]
    assert decoder.records_nulled == 1


def test_nulls_for_bad_values_come_with_a_warning(caplog) -> None:
    rows = to_arrow(batch(b'{"a": "NA", "b": 1}'), columns={"a": "integer"}, on_error="null")
    assert rows.select(["a", "b"]).to_pylist() == [{"a": None, "b": 1}]
    assert "1 of the records did not fit" in caplog.text and "offset 10" in caplog.text


def test_declared_types_are_converted_exactly() -> None:
    value = b'{"t": "2013-01-01T05:00:00-05:00", "d": "2013-01-02", "p": 19.90, "n": "12", "j": "x"}'
    columns = {
        "t": "timestamp",
        "d": "date",
        "p": "decimal(5,2)",
        "n": "integer",
        "j": "json",
        "new": "double",
    }
    row = to_arrow(batch(value), columns=columns).select(list(columns)).to_pylist()[0]
    time = datetime(2013, 1, 1, 10, tzinfo=UTC)
    assert list(row.values()) == [time, date(2013, 1, 2), Decimal("19.90"), 12, '"x"', None]
    for bad in (b'{"p": 19.901}', b'{"t": "2013-01-01T05:00:00.000000001Z"}', b'{"t": "soon"}'):
        with pytest.raises(ColumnError):
            to_arrow(batch(bad), columns=columns)


def test_fields_whose_names_are_taken_get_a_suffix() -> None:
    rows = to_arrow(batch(rb'{"_key": 1, "a": 2, "A": 3, "a_1": 4, "": 5, "q\"": 6}')).to_pylist()
    assert list(rows[0].items())[:6] == [
        ("_key_1", 1),
        ("a", 2),
        ("A_2", 3),
        ("a_1", 4),
        ("_1", 5),
        ('q"', 6),
    ]


def test_values_that_are_not_json_have_only_the_record_columns() -> None:
    rows = to_arrow(batch(b"1", b"\xff", keys=[b"\xfe", None]))
    assert rows.schema.names == list(RECORD_COLUMNS)
    assert (rows["_key"].to_pylist(), rows["_value"].to_pylist()) == ([b"\xfe", None], [b"1", b"\xff"])


def test_deserialized_batches_and_no_batches_can_be_converted() -> None:
    assert to_arrow(batch({"a": 1}, keys=["k"])).select(["a", "_key"]).to_pylist() == [{"a": 1, "_key": "k"}]
    assert to_arrow([], columns={"a": "integer"}).schema.names == ["a", *RECORD_COLUMNS]


def test_the_number_of_inferred_fields_is_bounded() -> None:
    sample = Sample(None)
    sample.add([], [b'{"k%d": 1}' % n for n in range(MAX_MEMBERS + 1)])
    assert len(sample.columns().schema) == MAX_MEMBERS + len(RECORD_COLUMNS)


@pytest.mark.parametrize("text", [str(10**38), "1e999", "0." + "1" * 39])
def test_a_sampled_number_that_no_type_holds_fails_until_it_is_declared_as_text(text: str) -> None:
    records = batch(f'{{"a": {text}}}'.encode())
    with pytest.raises(ColumnError, match=r"offset 10: field 'a'.*columns=\{'a': 'text'\}"):
        to_arrow(records)
    assert Decimal(to_arrow(records, columns={"a": "text"})["a"][0].as_py()) == Decimal(text)


@pytest.mark.parametrize("sampled", [b'{"a": 1}', b'{"a": null}'])
def test_a_decimal_is_suggested_for_a_large_integer_that_the_sample_missed(sampled: bytes) -> None:
    with pytest.raises(ColumnError) as raised:
        decoder_after(sampled).decode([batch(b'{"a": %d}' % 2**63)])
    assert raised.value.fitting_type == "decimal(38,0)"
