"""Each type's JSON, the same from snapshot and stream, and back into a table through the sql sink."""

import subprocess
import tempfile
from pathlib import Path

import msgspec
import pytest

from streamkeep.blocking import Client
from streamkeep.connect import Refused
from streamkeep.connect.testing import run_once
from tests.connectors.postgres.capture import Capture
from tests.connectors.postgres_server import PostgresServer
from tests.support.schema_registry import MockRegistry
from tests.support.typed_tables.properties import World, check_routes

CASES = [
    ("numeric", "12345678901234567890.10", '"12345678901234567890.10"'),
    ("numeric[]", "{NaN,Infinity}", '["NaN","Infinity"]'),
    ("money[]", "{-1234.5,0.05}", '["-1234.50","0.05"]'),
    ("int8", "9223372036854775807", "9223372036854775807"),
    ("bool[]", "{t,f}", "[true,false]"),
    ("float8[]", "{0.30000000000000004,NaN,-Infinity}", '[0.30000000000000004,"NaN","-Infinity"]'),
    ("float4", "0.1", "0.1"),
    ("timestamptz", "2013-01-01 09:00:00.5+09", '"2013-01-01T00:00:00.5Z"'),
    ("timestamptz", "0044-03-15 12:00+00 BC", '"0044-03-15 12:00:00+00 BC"'),
    ("timestamp[]", "{2013-01-01 09:00,infinity}", '["2013-01-01T09:00:00","infinity"]'),
    ("date", "0044-03-15 BC", '"0044-03-15 BC"'),
    ("time", "24:00", '"24:00:00"'),
    ("interval", "1 day 2 hours", '"P1DT2H"'),
    ("json", '{"a": 1.0,  "b": 1e400}', '{"a": 1.0,  "b": 1e400}'),
    ("jsonb", '"text"', '"text"'),
    ("jsonb[]", '{"[1, 2]",3}', "[[1, 2],3]"),
    ("text[]", r'{NULL,"NULL","a,b","\"}\\",""}', r'[null,"NULL","a,b","\"}\\",""]'),
    ("int[]", "{{1,2},{3,NULL}}", "[[1,2],[3,null]]"),
    ("int[]", "{}", "[]"),
    ("box[]", "{(1,1),(0,0);(2,2),(1,1)}", '["(1,1),(0,0)","(2,2),(1,1)"]'),
    ("bytea", r"\x00ff", '"AP8="'),
    ("bytea[]", r'{"\\x00ff"}', '["AP8="]'),
    ("text", "a\tb\n\\N 😀", r'"a\tb\n\\N 😀"'),
    ("int4range", "[1,3)", '"[1,3)"'),
    ("point", "(1,2)", '"(1,2)"'),
    ("mood[]", "{glad}", '["glad"]'),
    ("pair", "(1,a)", '"(1,a)"'),
    ("amounts", "{1,2}", "[1,2]"),
]
ODD_DEFAULTS = [
    "datestyle = German",
    "timezone = 'Asia/Tokyo'",
    "bytea_output = escape",
    "extra_float_digits = -3",
]


async def mirror(capture):
    sink = {"name": f"{capture.name}-mirror", "connector": "sql", "topics": [f"{capture.name}.public.items"]}
    await run_once(capture.cluster.bootstrap, sink | {"config": {"url": capture.db.url, "table": "mirror"}})


@pytest.fixture
async def captured(capture, db):
    values = ", ".join(f"'{text}'" for _, text, _ in CASES)
    await capture.run(
        *(f"alter database {db.name} set {setting}" for setting in ODD_DEFAULTS),
        "create type mood as enum ('glad'); create type pair as (a int, b text)",
        "create domain amount int; create domain amounts amount[]",
        *(f"alter table items add c{n} {kind}" for n, (kind, _, _) in enumerate(CASES)),
        f"insert into items values (1, null, {values})",
    )
    await capture.run(f"insert into items values (2, null, {values})")
    return capture


async def test_values_keep_every_digit_whatever_the_databases_defaults(captured):
    assert captured.history() == "r1 c2"
    for record in captured.records():
        fields = msgspec.json.decode(record.value, type=dict[str, msgspec.Raw])
        assert [bytes(value).decode() for value in fields.values()][2:] == [case[2] for case in CASES]


@pytest.mark.parametrize("copy_from_rows", [1, 500])
async def test_the_sql_sink_restores_them(captured, db, monkeypatch, copy_from_rows):
    monkeypatch.setattr("streamkeep.connect.connectors.sql.postgresql.COPY_FROM_ROWS", copy_from_rows)
    db.sql("create table mirror (like items including all)")
    await mirror(captured)
    original, copy = (
        db.sql("set extra_float_digits = 3", f"select t::text from {table} t order by id")
        for table in ("items", "mirror")
    )
    assert copy == original


@pytest.fixture
def german_db(monkeypatch):
    if not Path("/usr/share/i18n/locales/de_DE").exists():
        pytest.skip("the definitions of locales are not installed")
    with tempfile.TemporaryDirectory() as locales:
        Path(locales).chmod(0o755)
        subprocess.run(["localedef", "-i", "de_DE", "-f", "ISO-8859-15", f"{locales}/de_DE"], check=True)
        monkeypatch.setenv("LOCPATH", locales)
        with PostgresServer(lc_monetary="de_DE") as server:
            yield server.main


async def test_money_keeps_its_amount_where_the_decimal_mark_is_a_comma(streamkeep_cluster, german_db):
    capture = Capture(streamkeep_cluster, german_db)
    await capture.run(
        "create table items (id money primary key, more money[])",
        "create table mirror (like items including all)",
        "insert into items values (-1234.5, array[0.05::money])",
    )
    assert capture.values() == [{"id": "-1234.50", "more": ["0.05"]}]
    await mirror(capture)
    assert german_db.sql("select id::numeric::text, more[1]::numeric::text from mirror") == [
        ("-1234.50", "0.05")
    ]


@pytest.mark.parametrize("seed", range(3))
def test_random_tables_keep_their_types_in_tables_and_sinks(streamkeep_cluster, db, tmp_path, seed):
    with Client(streamkeep_cluster.bootstrap) as client, MockRegistry() as registry:
        world = World(streamkeep_cluster, client, registry, tmp_path, db)
        check_routes(world, seed, "PostgreSQL")
    assert {outcome for _, _, outcome in world.outcomes} == {"equal"}


@pytest.mark.parametrize(
    ("kind", "value"), [("price", "0.001"), ("timestamp(0)", "timestamp '2024-01-01 08:00:00.5'")]
)
async def test_the_sql_sink_stops_at_a_value_that_its_column_would_round(streamkeep_cluster, db, kind, value):
    capture = Capture(streamkeep_cluster, db)
    await capture.run(
        f"create table items as select 1 id, 1.500 exact, {value} fine",
        "alter table items add primary key (id)",
        "create domain price as numeric(10, 2)",
        f"create table mirror (id int primary key, exact price, fine {kind})",
    )
    with pytest.raises(Refused, match="would round the value in column 'fine'"):
        await mirror(capture)
