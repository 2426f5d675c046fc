"""A last row that looks like a total is neither read nor left out until a setting says which."""

import gzip

import pytest

from streamkeep.connect.connectors.files.reading import text_reader

SALES = "name,day,amount\nAda,2024-01-02,10.10\nBob,2024-01-03,20.20\n"
AMBIGUOUS = [
    SALES + "Total,2024-01-04,7\n",
    SALES + "Subtotal,,30.30\n",
    SALES + ",GRAND TOTAL:,31\n",
    SALES + "Total sales,,30.30\n",
    SALES + "Sum of March,,30.299999999999997\n",
    SALES + ",,30.3\n,,\n\n",
    SALES + ",,30\n",
    "name;amount\nAda;1.000,50\nBob;2,25\n;1.002,75\n",
    'name,amount\nAda,$900.00\nBob,$200.00\nNet total,"$1,100.00"\n',
    "name,amount\nAda,5\nBob,-5\n,0\n",
    "id,name,amount\n1,Ada,5\n2,Bob,6\n3,Total due,11\n",
]


@pytest.mark.parametrize("text", AMBIGUOUS)
async def test_an_ambiguous_row_is_rejected_with_its_line_and_the_setting(inbox, text):
    inbox.write("a.csv", text)
    assert len(await inbox.read()) == 2
    [error] = inbox.errors
    assert "line 4" in error and "row of totals" in error and "total_row" in error


@pytest.mark.parametrize("text", AMBIGUOUS)
@pytest.mark.parametrize(("choice", "count"), [("skip", 2), ("keep", 3)])
async def test_the_setting_decides(inbox, text, choice, count):
    inbox.write("a.csv", text)
    assert (len(await inbox.read(total_row=choice, types={"*": "text"})), inbox.errors) == (count, [])


@pytest.mark.parametrize("choice", [None, "skip"])
@pytest.mark.parametrize(
    "text",
    [
        SALES + "Total Energies,2024-01-04,7\n",
        SALES + ",2024-01-04,30.31\n",
        SALES + "Cy,2024-01-04,30.30\n",
        SALES + "Summer,2024-01-04,30.30\n",
        "name,amount,fee\nAda,1,0\nBob,2,0\n,4,0\n",
        "name,amount\nAda,1\nTotal,1\nBob,2\n",
    ],
)
async def test_any_other_row_is_data(inbox, text, choice):
    inbox.write("a.csv", text)
    assert (len(await inbox.read(total_row=choice)), inbox.errors) == (3, [])


async def test_the_sum_covers_every_chunk_and_leaves_out_subtotals(inbox, monkeypatch):
    monkeypatch.setattr(text_reader, "CHUNK_BYTES", 64)
    text = "name,amount\n" + ("Ada,1\n" * 50 + ",50\n") * 2 + "Total of all,100\n"
    inbox.write("a.csv.gz", gzip.compress(text.encode()))
    assert len(await inbox.read()) == 102
    assert "the sum of the column 'amount'" in inbox.errors[0]


async def test_the_sum_covers_the_rows_that_an_earlier_run_has_read(inbox):
    inbox.write("a.csv", SALES)
    assert len(await inbox.read()) == 2
    inbox.write("a.csv", SALES + ",,30.30\n")
    assert await inbox.read() == [] and "row of totals" in inbox.errors[0]
