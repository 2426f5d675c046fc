"""MariaDB's changes go through Debezium to a copy and to totals in PostgreSQL. MariaDB's GROUP BY judges.

The section begins with the recipe in docs/guides/connect-mysql.md. `SOURCE=mysql` runs it on MySQL instead.
"""

import os
import random
import signal

from tests.connectors.mysql_server import Database, MysqlServer
from tests.connectors.postgres_server import PostgresServer
from tests.support.documents import ROOT, blocks_in

RECIPE = blocks_in((ROOT / "docs/guides/connect-mysql.md").read_text())
FLIGHTS = 300
SOURCE_TABLE = """create table flights (
    id int primary key, carrier varchar(9) not null, dep_delay int default 5, fare decimal(30, 10),
    ticket bigint unsigned, scheduled datetime(6), day date, boarding time, badge varbinary(9),
    is_full boolean, reported timestamp null
)"""
COPY_TABLE = """create table flights (
    id int primary key, carrier text, dep_delay int, fare numeric, ticket numeric, scheduled timestamp,
    day date, boarding time, badge bytea, is_full boolean, reported timestamptz
)"""
ROWS = """select id, carrier, dep_delay, fare, ticket, scheduled, day, cast(boarding as char(8)), badge,
    is_full, {} from flights order by id"""
TOTALS = "select carrier, count(*), sum(dep_delay) from flights group by carrier"


def random_flight(rng, number):
    carrier, delay = rng.choice(["UA", "AA", "DL", "Zürich 🛫"]), rng.choice(["null", rng.randrange(-9, 300)])
    return (
        f"replace into flights values ({number}, '{carrier}', {delay}, 12345678901234567890.0123456789, "
        f"{2**64 - 1}, '2013-01-01 10:00:00.000001', '2013-01-01', '09:30', x'00ff', {number % 2}, "
        f"'2013-{rng.randint(1, 12):02}-01 10:00')"
    )


def change(source, rng):
    for _ in range(FLIGHTS // 3):
        source.sql(
            random_flight(rng, rng.randrange(2 * FLIGHTS)),
            f"update flights set dep_delay = dep_delay + 1 where id = {rng.randrange(FLIGHTS)}",
            f"update ignore flights set id = id + {FLIGHTS} where id = {rng.randrange(FLIGHTS)}",
            f"delete from flights where id = {rng.randrange(2 * FLIGHTS)}",
        )


def follow_recipe(reader, source):
    reader.changes["port=3306"] = f"port={source.server.port}"
    if source.server.kind == "mysql":
        reader.changes |= {"mariadb": "mysql", "MariaDb": "MySql"}
    for block in RECIPE:
        if block.kind == "sql":
            source.sql(*block.text.splitlines())
        elif block.kind == "sh":
            for command in block.commands():
                reader.type(command)
        else:
            (reader.home / block.title).write_text(reader.changed(block.text))


def compare(reader, source, target, when):
    rows, totals = source.sql(ROWS.format("unix_timestamp(reported)")), sorted(source.sql(TOTALS))
    reader.expect(
        f"the copy has the same {len(rows)} rows {when}",
        lambda: target.sql(ROWS.format("extract(epoch from reported)")),
        rows,
    )
    reader.expect(
        f"the totals of {len(totals)} carriers equal the source's GROUP BY",
        lambda: sorted(target.sql("select carrier, departures, total_minutes_late from delays")),
        totals,
    )


def run(reader):
    rng, kind = random.Random(1), os.environ.get("SOURCE", "mariadb")
    with MysqlServer(kind, "--log-bin", "--binlog-format=ROW") as server, PostgresServer() as postgres:
        server.main.sql("create database airline charset utf8mb4")
        source, target = Database(server, "airline"), postgres.main
        source.sql(SOURCE_TABLE, *(random_flight(rng, number) for number in range(FLIGHTS)))
        target.sql(COPY_TABLE, reader.printed("postgresql"))
        reader.variables |= {"DATABASE_URL": target.url, "JAVA_TOOL_OPTIONS": "-XX:TieredStopAtLevel=1"}
        follow_recipe(reader, source)
        reader.follow_section()
        compare(reader, source, target, "after the snapshot")
        change(source, rng)
        reader.kill_leader("flights")
        change(source, rng)
        compare(reader, source, target, "after the broker was killed")
        debezium = reader.program("ConnectStandalone")
        debezium.stop(signal.SIGKILL)
        source.sql("alter table flights add gate text", "update flights set gate = 'B7'")
        source.sql("delete from flights where carrier = 'DL'")
        debezium.start()
        compare(reader, source, target, "after Debezium was killed")
        reader.expect(
            "it has the new column", lambda: target.sql("select distinct gate from flights"), [("B7",)]
        )
