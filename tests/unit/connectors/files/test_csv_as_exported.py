"""What one part of an exported CSV file leaves open is settled by the rest, or rejected."""

import pytest

from streamkeep.connect.connectors.files.reading.csv_options import CsvOptions
from streamkeep.connect.connectors.files.reading.csv_parser import CsvParser
from streamkeep.connect.connectors.files.reading.lines import Encoding
from streamkeep.connect.connectors.files.reading.rows import UnreadableError
from streamkeep.connect.connectors.files.source import _find_in_any_case
from streamkeep.datatypes.values import decode


def read(*chunks):
    """Each row, or its error. A new parser reads each chunk, as after a restart."""
    found, table = [], None
    for chunk in chunks:
        parser = CsvParser(Encoding(b"", "utf-8"), CsvOptions(), table, lambda _: None)
        rows, _ = parser.parse(chunk.encode().splitlines(keepends=True), 1, final=True)
        found += [row.error or decode(row.value) for row in rows]
        table = parser.table
    return found


@pytest.mark.parametrize(
    ("text", "quantity"),
    [
        ('quantity,total\n"1,400","1,219.90"\n', "1400"),
        ("quantity;total\n1,400;5.25\n", "1400"),
        ("quantity;total\n1.400;5,25\n", "1400"),
        ("quantity;total\n1,125;5,25\n", "1.125"),
        ("quantity;total\n1,125;5.25\n2,5;1\n", "1.125"),
    ],
)
def test_a_column_that_cannot_settle_its_decimal_mark_takes_that_of_the_others(text, quantity):
    assert str(read(text)[0]["quantity"]) == quantity


@pytest.mark.parametrize("text", ["a;b;c\n1,400;5.25;5,25\n", "a;b\n1,400;2,500\n", "a;b\n1,400;7\n"])
def test_columns_that_disagree_or_are_all_in_doubt_settle_nothing(text):
    assert "could be '1.400' or '1400'" in read(text)[0]


def test_a_borrowed_mark_binds_later_rows_only_once_a_value_has_needed_it():
    assert read("a;b\n1;5.25\n", "1,400;2\n")[1]["a"] == 1400
    assert str(read("a;b\n1;5.25\n", "1,5;2\n")[1]["a"]) == "1.5"
    assert "is not a number like the rest" in read("a;b\n1,400;5.25\n", "1,5;2\n")[1]


@pytest.mark.parametrize(
    "comments",
    [
        "# Exported: 2024-05-04\n",
        "# Exported: May 4, 2024\n# Rows: 1\n",
        '#\n# a 5" disk; one, two, three\n\n#end\n',
        '"# Sales, all",\n,\n',
        "# comment\n" * 300,
    ],
)
def test_comments_above_the_header_are_skipped(comments):
    assert read(f"{comments}name,city\nAda,Paris\n#2,Rome\n") == [
        {"name": "Ada", "city": "Paris"},
        {"name": "#2", "city": "Rome"},
    ]


@pytest.mark.parametrize(
    ("text", "rows"),
    [
        ("#,name\n1,Ada\n", [{"#": 1, "name": "Ada"}]),
        ("# made by hand\n# of items,name\n1,Ada\n", [{"# of items": 1, "name": "Ada"}]),
        ("#name,city\nAda,Paris\n", [{"#name": "Ada", "city": "Paris"}]),
        ("#rgb,name\n#f00,red\n", [{"#rgb": "#f00", "name": "red"}]),
        (
            "#rgb,name\n#f00,\nnone,clear\n",
            [{"#rgb": "#f00", "name": None}, {"#rgb": "none", "name": "clear"}],
        ),
    ],
)
def test_a_header_may_begin_like_a_comment(text, rows):
    assert read(text) == rows


def test_a_comment_that_could_be_the_header_is_rejected():
    with pytest.raises(UnreadableError, match="line 1: the header could be here or on line 2"):
        read("# name,city\nAda,Paris\n")


async def test_the_key_and_the_time_are_found_in_another_letter_case(inbox):
    inbox.write("a.csv", "CUSTOMER,Shop,DAY\nAda,7,1970-01-02T00:00:00Z\n")
    rows = await inbox.read(key="customer,shop", timestamp="day")
    assert (list(rows[0]), inbox.errors) == (["CUSTOMER", "Shop", "DAY"], [])
    (record,) = inbox.records
    assert (record.key, record.timestamp_ms) == (b'{"customer":"Ada","shop":7}', 86_400_000)


def test_an_exact_name_wins_and_two_other_spellings_are_rejected():
    fields = {"id": 1, "ID": 2}
    _find_in_any_case(fields, "ID")
    assert fields == {"id": 1, "ID": 2}
    with pytest.raises(ValueError, match="'Id' could be 'id' or 'ID'"):
        _find_in_any_case(fields, "Id")
