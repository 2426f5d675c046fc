"""CSV as people save it is read right, or rejected with the line and the cause."""

import gzip

import pytest

from streamkeep.connect import Refused

PLAIN = "name,price,day\nZoë,1234.5,2024-01-02\nBob,-2,2024-03-25\n"
ROWS = [
    {"name": "Zoë", "price": 1234.5, "day": "2024-01-02"},
    {"name": "Bob", "price": -2, "day": "2024-03-25"},
]
SPELLINGS = {
    "crlf": PLAIN.replace("\n", "\r\n"),
    "cr": PLAIN.replace("\n", "\r"),
    "no last line end": PLAIN.rstrip(),
    "blank rows": "\n" + PLAIN.replace("\n", "\n\n  \n,,\n"),
    "tabs": PLAIN.replace(",", "\t"),
    "bars": PLAIN.replace(",", "|"),
    "spaces after commas": PLAIN.replace(",", ", "),
    "trailing commas": PLAIN.replace("\n", ",\n"),
    "title": "Sales, 2024\n\n" + PLAIN,
    "padded title": "Sales,,\nExported,today,\n,,\n" + PLAIN,
    "excel hint": "sep=;\n" + PLAIN.replace(",", ";"),
    "german": "name;price;day\nZoë;1.234,5;02.01.2024\nBob;-2;25.03.2024\n",
    "french": "name;price;day\nZoë;1\u202f234,5;02/01/2024\nBob;\u22122;25/03/2024\n",
    "american": 'name,price,day\nZoë,"1,234.5",1/2/2024\nBob,-2,3/25/2024\n',
    "month names": 'name,price,day\nZoë,1234.5,2 January 2024\nBob,-2,"Mar 25, 2024"\n',
    "gzip": gzip.compress(PLAIN.encode()),
    **{name: PLAIN.encode(name) for name in ("utf-8", "utf-8-sig", "utf-16", "utf-32")},
    "utf-16-be": f"\ufeff{PLAIN}".encode("utf-16-be"),
}


@pytest.mark.parametrize("spelling", SPELLINGS)
async def test_every_spelling_gives_the_same_rows(inbox, spelling):
    inbox.write("a.CSV", SPELLINGS[spelling])
    assert (await inbox.read(), inbox.errors) == (ROWS, [])


@pytest.mark.parametrize(
    ("cells", "values"),
    [
        (["01234", "10115"], ['"01234"', '"10115"']),
        (["12345678901234567890", "1"], ['"12345678901234567890"', '"1"']),
        (["+4930123456"], ['"+4930123456"']),
        (["003.1", "250.0"], ['"003.1"', '"250.0"']),
        (["192.168.100.200"], ['"192.168.100.200"']),
        (["12E345", "123456"], ['"12E345"', '"123456"']),
        (["1.50", "0.12345678901234567890", ".5"], ["1.50", "0.12345678901234567890", "0.5"]),
        (["1.234"], ["1.234"]),
        (["1", "NA", ""], ["1", "null", "null"]),
        (["DE", "NA", " x "], ['"DE"', '"NA"', '" x "']),
        (["TRUE", "false"], ["true", "false"]),
        (["01/02/24"], ['"01/02/24"']),
        (["3/25/2024 12:05 AM"], ['"2024-03-25T00:05:00"']),
        (['"two\n""lines"""'], [r'"two\n\"lines\""']),
    ],
)
async def test_no_cell_loses_information(inbox, cells, values):
    inbox.write("a.csv", "a,b\n" + "".join(f"x,{cell}\n" for cell in cells))
    await inbox.read()
    assert [record.value.decode() for record in inbox.records] == [
        f'{{"a":"x","b":{value}}}' for value in values
    ]


@pytest.mark.parametrize(
    ("content", "line", "setting", "value", "last"),
    [
        ("a,b\nx,01/02/2024\n", 2, "date_format", "%d/%m/%Y", "2024-02-01"),
        ("a;b\nx;1.234\n", 2, "decimal", ",", 1234),
        ('a,b\nx,"1,234"\n', 2, "decimal", ".", 1234),
        ('a,b\nx,"1,2"\n', 2, "decimal", ",", 1.2),
        ("a,b\nx,1\nx,2\nx,12a\n", 4, "types", {"b": "text"}, "12a"),
        ("a,b\nx,1\nTotal,1\n", 3, "total_row", "keep", 1),
        ("a,b\nx,Zoë\n".encode("cp1252"), 2, "encoding", "cp1252", "Zoë"),
        ("Sales\na,b\nx,1\n", 1, "header_line", 2, 1),
        ("x,1\ny,2\n", 1, "columns", ("a", "b"), 2),
        ('a\tb\nx\t"Heroes\ny\tLow\nz\t12"\n', 2, "quoting", False, '12"'),
        ('a,b\n1,"Heroes\n2,12"\n', 2, "quoting", True, "Heroes\n2,12"),
        ("p,q\nx,y\n\na,b,c\nx,1,z\n", 1, "header_line", 4, 1),
        ("a,c;b\nx,y;z\n", 1, "delimiter", ";", "z"),
    ],
)
async def test_a_doubt_names_the_line_and_the_setting_that_resolves_it(
    inbox, *, content, line, setting, value, last
):
    inbox.write("a.csv", content)
    with pytest.raises(Refused, match=rf"a\.csv, line {line}: .*{setting}"):
        await inbox.source().check()
    assert (await inbox.read(**{setting: value}))[-1]["b"] == last
    assert inbox.errors == []


@pytest.mark.parametrize(
    ("row", "cause"),
    [("3", "1 fields"), ("3,y,z", "3 fields"), ('3,"y"z', "closing quote"), ("a,b", "repeats the header")],
)
async def test_a_bad_row_does_not_take_its_neighbours_along(inbox, row, cause):
    inbox.write("a.csv", f'a,b\n1,"two\nlines"\n{row}\n2,x\n')
    assert [each["a"] for each in await inbox.read()] == [1, 2]
    (error,) = inbox.errors
    assert error.startswith("a.csv, line 4: ") and cause in error


@pytest.mark.parametrize(
    ("content", "error"),
    [
        ('a,b\n1,x\n2,"y\n3,z\n', "line 3: a quote opens"),
        ('a,b\n1,x\n2,"y\n3,"z"\n', "line 3: a quote opens"),
        ("a,b\n1,x\n2", "line 3: the file ends in the middle"),
        ("a,a\n1,2\n", "2 columns are named 'a'"),
        (b"PK\3\4...", "Excel workbook"),
        (gzip.compress(b"a,b\n1,2\n", mtime=0)[:-3], "gzip data is cut off"),
    ],
)
async def test_an_unreadable_file_is_reported_once_and_others_are_read(inbox, content, error):
    inbox.write("a.csv", content)
    inbox.write("b.csv", PLAIN)
    source = inbox.source()
    assert (await inbox.read(source))[-2:] == ROWS
    assert await inbox.read(source) == []
    assert [error in each for each in inbox.errors] == [True]
    assert source.context.details["unreadable"] == ["a.csv"]


async def test_what_was_inferred_survives_a_restart(inbox):
    inbox.write("a.csv", "day;n\n25/03/2024;1,5\n")
    await inbox.read()
    inbox.append("a.csv", "01/02/2024;1.234\n01/02/2024;007\n")
    assert await inbox.read() == [{"day": "2024-02-01", "n": 1234}]
    assert "line 4: '007'" in inbox.errors[0]


async def test_short_rows_before_a_blank_one_are_not_taken_for_a_title(inbox):
    inbox.write("a.csv", "a,b\nx,y\n\np,q,r\nu,v\nw,z\n")
    assert [row["a"] for row in await inbox.read()] == ["x", "u", "w"]


async def test_null_values_apply_to_every_column(inbox):
    inbox.write("a.csv", "a,b\n1,NA\nNA,NA\n")
    assert await inbox.read(null_values=("NA",)) == [{"a": 1, "b": None}, {"a": None, "b": None}]


@pytest.mark.parametrize("key", ["a,b", ("a", "b"), "b,a"])
async def test_a_key_of_several_fields_is_an_object_with_sorted_names(inbox, key):
    inbox.write("a.csv", "a,b,c\n1,x,y\n")
    await inbox.read(key=key)
    assert inbox.records[0].key == b'{"a":1,"b":"x"}'


async def test_records_have_key_time_file_and_line(inbox):
    inbox.write("2024/a.csv", PLAIN)
    await inbox.read(key="name", timestamp="day")
    first = inbox.records[0]
    assert (first.key.decode(), first.timestamp_ms) == ("Zoë", 1704153600000)
    assert dict(first.headers) == {"file": b"2024/a.csv", "line": b"2"}


async def test_seconds_since_1970_are_not_taken_for_milliseconds(inbox):
    inbox.write("a.csv", "at\n1704153600000\n1704153600\n")
    assert await inbox.read(timestamp="at") == [{"at": 1704153600000}]
    assert "line 3: '1704153600' looks like seconds" in inbox.errors[0]


@pytest.mark.parametrize("settings", [{"key": "nmae"}, {"timestamp": "nmae"}, {"types": {"nmae": "text"}}])
async def test_a_misspelt_column_is_named(inbox, settings):
    inbox.write("a.csv", PLAIN)
    with pytest.raises(Refused, match="nmae"):
        await inbox.source(**settings).check()


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("encoding", "hex"),
        ("delimiter", ";;"),
        ("header_line", 0),
        ("date_format", "DD/MM/YYYY"),
        ("path", ""),
        ("topic", "a b"),
    ],
)
def test_a_bad_setting_is_named(inbox, name, value):
    with pytest.raises(ValueError, match=name):
        inbox.source(**{name: value})


@pytest.mark.parametrize("wide", ["Wu, Dan,Seattle\n", "Wu, Dan,Seattle\nLi, Mei,Austin\n", "p,q,r\nu,v\n"])
@pytest.mark.parametrize("above", ["name,city\nAda,Boston\nBob,Denver\n", "name\nAda\nBob\n"])
async def test_rows_above_a_blank_line_are_read_or_reported(inbox, above, wide):
    inbox.write("a.csv", f"{above}\n{wide}")
    names = [row.get("name") for row in await inbox.read()]
    assert inbox.errors
    assert names[:2] == ["Ada", "Bob"] or (names == [] and "header_line" in inbox.errors[0])


@pytest.mark.parametrize("title", ["Sales\nMarch", "Account:,Savings\nOwner:,Ada", "Account,17\nOwner,Ada"])
async def test_a_title_of_several_lines_is_skipped(inbox, title):
    inbox.write("a.csv", f"{title}\n\n{PLAIN}")
    assert (await inbox.read(), inbox.errors) == (ROWS, [])


@pytest.mark.parametrize(
    "title", ["Sales", "Sales\nMarch", "Account:,Savings\nOwner:,Ada", "Account,17\nOwner,Ada"]
)
async def test_the_title_of_a_report_without_rows_is_not_read_as_data(inbox, title):
    header, rows = PLAIN.split("\n", 1)
    inbox.write("a.csv", f"{title}\n\n{header}\n")
    assert await inbox.read() == []
    assert all("header_line" in error for error in inbox.errors)
    inbox.append("a.csv", rows)
    assert await inbox.read() == ROWS


async def test_an_address_of_several_lines_is_one_field(inbox):
    inbox.write("a.csv", 'id,address\n1,"Main St\nBoston, MA"\n')
    assert await inbox.read() == [{"id": 1, "address": "Main St\nBoston, MA"}]


async def test_time_format_gives_the_unit_of_the_timestamp(inbox):
    inbox.write("a.csv", "at\n1704153600.5\n")
    await inbox.read(timestamp="at", time_format="seconds")
    assert inbox.records[0].timestamp_ms == 1704153600500


@pytest.mark.parametrize("order", ["le", "be"])
@pytest.mark.parametrize("encoding", ["utf-16", "UTF16", "utf-32"])
@pytest.mark.parametrize("column", ["名称", "一月", "name"])
async def test_an_unknown_byte_order_is_not_guessed(inbox, column, encoding, order):
    exact = f"utf-{encoding[-2:]}-{order}"
    inbox.write("a.csv", f"{column},b\nx,1\ny,2\n".encode(exact))
    with pytest.raises(Refused, match=rf"a\.csv, line 1: .*no byte order mark.*{exact}"):
        await inbox.source(encoding=encoding).check()
    assert await inbox.read(encoding=exact) == [{column: "x", "b": 1}, {column: "y", "b": 2}]


@pytest.mark.parametrize("written", ["utf-16-le", "utf-16-be"])
async def test_utf_16_without_a_byte_order_mark_is_not_read_as_utf_8(inbox, written):
    inbox.write("a.csv", PLAIN.encode(written))
    with pytest.raises(Refused, match=rf"a\.csv, line 1: .*no byte order mark.*{written}"):
        await inbox.source().check()


@pytest.mark.parametrize(
    ("written", "configured"),
    [
        ("utf-16-le", "utf-16-le"),
        ("utf-16-be", "UTF-16BE"),
        ("utf-32-le", "utf-32-le"),
        ("utf-8", "utf_8_sig"),
    ],
)
async def test_a_file_without_a_byte_order_mark_is_read_if_its_encoding_is_clear(inbox, written, configured):
    inbox.write("a.csv", PLAIN.encode(written))
    inbox.write("empty.csv", b"")
    assert (await inbox.read(encoding=configured), inbox.errors) == (ROWS, [])
