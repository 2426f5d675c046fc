"""Tables that the PostgreSQL source or `to_rows` has written are joined rightly on several partitions."""

import asyncio
import json
from concurrent.futures import ThreadPoolExecutor
from datetime import date
from uuid import UUID, uuid4

import msgspec
import pytest

from streamkeep.blocking import Admin, Producer
from streamkeep.datatypes.row_keys import row_key
from streamkeep.streams import App, ProcessingError, TopologyError, View, count
from streamkeep.streams.runtime import key_samples
from streamkeep.testing import Cluster
from streamkeep_common.partitioning import positive_murmur2
from tests.integration.test_streams_deployments import cluster
from tests.support.waiting import until

__all__ = ["cluster"]

NUMBERS = range(1, 13)


class Visit(msgspec.Struct, frozen=True):
    shop: str
    day: date


KEYS = {
    UUID: lambda number: UUID(int=number * 0x1357_9BDF << 64),
    date: lambda number: date(2013, 1, number),
    Visit: lambda number: Visit(f"s{number}", date(2013, 1, number)),
}


def partitions_of_both_forms(key):
    return {positive_murmur2(each.encode()) % 3 for each in (str(key), f'"{key}"')}


AT_ZERO_IN_BOTH_FORMS = next(it for it in range(13, 200) if partitions_of_both_forms(KEYS[UUID](it)) == {0})


class Tables:
    """Topics of three partitions, whose rows are numbers with the key of that number."""

    def __init__(self, cluster, kind):
        self.bootstrap, self.name = cluster.bootstrap, "j" + uuid4().hex[:8]
        self.kind, self.key_of = kind, KEYS[kind]
        with Admin(self.bootstrap) as admin:
            for each in ("left", "right"):
                admin.create_topic(f"{self.name}-{each}", partitions=3)

    def send(self, topic, numbers=NUMBERS, *, as_rows=True, partition=None):
        with Producer(self.bootstrap) as producer:
            for number in numbers:
                key = msgspec.json.encode(self.key_of(number))
                if as_rows:
                    columns = json.loads(key) if self.kind is Visit else {"id": json.loads(key)}
                    key = row_key({name: msgspec.json.encode(each) for name, each in columns.items()})
                producer.send(f"{self.name}-{topic}", b"%d" % number, key=key, partition=partition)

    def build(self, join):
        self.app = App(self.name)
        join(self, self.table("left"), self.table("right")).to(f"{self.name}-out")
        return self.app

    def run(self, join, **options):
        self.build(join).run(self.bootstrap, until="end", **options)
        with View(self.bootstrap, f"{self.name}-out", key=self.kind, value=list) as view:
            return dict(view.items())

    def table(self, topic):
        return self.app.table(f"{self.name}-{topic}", key=self.kind, value=int)

    @property
    def pairs(self):
        return {self.key_of(number): [number, number] for number in NUMBERS}


def pair(left, right):
    return [left, right]


def by_key(_, left, right):
    return left.join(right, pair)


def by_foreign_key(tables, left, right):
    return left.join(right, pair, on=tables.key_of)


def groups(tables, left):
    return left.group_by(tables.key_of, key=tables.kind).agg(name="groups", n=count())


def with_groups(tables, left, right):
    return groups(tables, left).join(right, lambda group, row: [group["n"] * row, row])


def through_a_copy(tables, left, right):
    left.to(f"{tables.name}-copy")
    return tables.table("copy").join(right, pair)


@pytest.mark.parametrize(
    ("kind", "join", "left_as_rows"),
    [
        (UUID, by_key, True),
        (UUID, by_foreign_key, True),
        (Visit, by_foreign_key, True),
        (date, by_foreign_key, False),
        (date, with_groups, True),
    ],
)
def test_a_join_finds_all_rows_and_warns_of_nothing(cluster, caplog, kind, join, left_as_rows):
    tables = Tables(cluster, kind)
    for numbers in (NUMBERS[:6], NUMBERS[6:]):
        tables.send("left", numbers, as_rows=left_as_rows)
        tables.send("right", numbers)
        joined = tables.run(join)
    assert joined == tables.pairs
    assert not [each for each in caplog.records if hasattr(each, "code")]


def test_a_join_of_topics_with_different_forms_is_refused_and_the_advice_works(cluster):
    tables = Tables(cluster, UUID)
    tables.send("left")
    tables.send("right", as_rows=False)
    with pytest.raises(TopologyError, match="would miss rows") as refusal:
        tables.run(by_key)
    assert f'app.table("{tables.name}-left", ...).to("copy")' in refusal.value.advice
    assert tables.run(through_a_copy) == tables.pairs


def test_topics_with_different_forms_may_be_merged(cluster):
    tables = Tables(cluster, UUID)
    tables.send("left")
    tables.send("right", range(13, 25), as_rows=False)
    app = App(tables.name)
    left, right = (app.stream(f"{tables.name}-{it}", key=UUID, value=int) for it in ("left", "right"))
    left.merge(right).in_order().to(f"{tables.name}-out")
    app.run(tables.bootstrap, until="end")
    with View(tables.bootstrap, f"{tables.name}-out", key=UUID, value=int) as view:
        assert sorted(view.values()) == list(range(1, 25))


def test_topics_with_different_forms_are_joined_until_a_key_is_in_another_partition(cluster):
    tables = Tables(cluster, UUID)
    # By chance, the first record of each topic is where the default partitioner would have put it.
    first = AT_ZERO_IN_BOTH_FORMS
    tables.send("left", [first], partition=0)
    tables.send("right", [first], as_rows=False, partition=0)
    assert tables.run(by_key) == {tables.key_of(first): [first, first]}
    tables.send("left", NUMBERS, partition=0)
    with pytest.raises(TopologyError, match=r"test_streams_joined_rows\.py:\d+: .* would miss rows"):
        tables.run(by_key, accept=f"one-partitioner:{tables.name}-left")  # That satisfies only the table.


def test_stored_groups_are_not_moved_for_a_new_join(cluster):
    tables = Tables(cluster, date)
    tables.send("left")
    tables.send("right")
    tables.run(lambda tables, left, _: groups(tables, left).map(lambda group: [group["n"]]))
    with Admin(tables.bootstrap) as admin:  # A new join does not take over the earlier rows unasked.
        admin.delete_topic(f"{tables.name}-out")
    with pytest.raises(TopologyError, match="would miss rows"):
        tables.run(with_groups)


def test_topics_that_were_empty_at_first_are_joined_at_the_next_start(cluster):
    tables = Tables(cluster, UUID)
    assert tables.run(by_foreign_key) == {}
    tables.send("left")
    tables.send("right")
    assert tables.run(by_foreign_key) == tables.pairs


def test_a_reset_is_advised_if_a_topic_of_rows_was_not_recognized_in_time(cluster):
    tables = Tables(cluster, UUID)
    tables.send("left")
    assert tables.run(by_foreign_key) == {}
    tables.send("right")
    with pytest.raises(TopologyError, match="would miss rows") as failure:
        tables.run(by_foreign_key)
    assert failure.value.advice.startswith("The key is where the PostgreSQL source or to_rows would put it")
    assert f"streamctl streams reset {tables.name}" in failure.value.advice


def test_processes_that_would_place_keys_differently_do_not_run_together(cluster):
    tables = Tables(cluster, UUID)
    first, second = tables.build(by_foreign_key), tables.build(by_foreign_key)
    with ThreadPoolExecutor() as threads:
        try:
            threads.submit(first.run, tables.bootstrap)
            first.wait_until_ready()
            tables.send("right", [AT_ZERO_IN_BOTH_FORMS])  # It shows its form, but does not stop the first.
            with pytest.raises(TopologyError, match="is in use"):
                threads.submit(second.run, tables.bootstrap).result(timeout=20)
        finally:
            first.stop()
            second.stop()
    tables.send("left")
    tables.send("right")
    assert tables.run(by_foreign_key) == tables.pairs


DAYS = [date(2013, 1, number) for number in NUMBERS]
GROUPS = [
    (str, "name", [None, "DE", '"quoted"', '{"name":null}', "{", *"abcdef"]),
    (date, "day", [None, *DAYS]),
    (tuple[str | None, date], ("name", "day"), [(name, day) for name in ("a", None) for day in DAYS]),
    (Visit, None, [Visit("a", day) for day in DAYS]),
]


@pytest.mark.parametrize(("kind", "columns", "keys"), GROUPS)
def test_a_table_of_rows_has_the_keys_of_the_table_that_wrote_them(caplog, kind, columns, keys):
    app = App("a")
    counts = app.table("in", key=int, value=int).group_by(keys.__getitem__, key=kind)
    counts = counts.agg(n=count())
    counts.to_rows("rows", key=columns)
    rows = app.table("rows", key=kind | None if None in keys else kind, value=dict)
    joined = rows.join(counts, lambda row, group: row["n"] + group["n"])
    with app.test(partitions=4) as test:
        for number in range(len(keys)):
            test.send("in", number, key=number)
        matching = [key for key in keys if None not in (key if isinstance(key, tuple) else [key])]
        assert dict(rows.items()).keys() == set(keys)
        assert dict(joined.items()) == dict.fromkeys(matching, 2)
    assert not caplog.records


@pytest.mark.parametrize("kind", [str, date])
def test_the_row_of_a_null_group_needs_a_key_that_can_be_none(kind):
    app = App("a")
    counts = app.table("in", key=int, value=int).group_by(lambda _: None, key=kind)
    counts.agg(n=count()).to_rows("rows", key="name")
    app.table("rows", key=kind, value=dict)
    with app.test() as test, pytest.raises(ProcessingError, match="'name' is NULL"):
        test.send("in", 1, key=1)


def test_a_record_without_a_key_is_not_the_row_of_none():
    app = App("a")
    app.table("in", key=str | None, value=int)
    with app.test() as test, pytest.raises(ProcessingError, match="has no key"):
        test.send("in", 1)


def test_an_application_resumes_while_the_oldest_records_of_its_source_cannot_be_read(monkeypatch, tmp_path):
    monkeypatch.setattr(key_samples, "_RESUMING_WAIT_S", 0.5, raising=False)
    with Cluster(broker_settings={"retention_check_ms": "1000"}) as own, Admin(own.bootstrap) as admin:
        (bucket := tmp_path / "bucket").mkdir()
        admin.enable_tier(bucket.as_uri())
        tables = Tables(own, UUID)
        source = f"{tables.name}-left"

        def count_new_rows():
            tables.send("left", partition=0)  # No form fits these keys, so each start looks at them again.
            app = App(tables.name)
            app.stream(source, key=UUID, value=int).count().to(f"{tables.name}-out")
            with ThreadPoolExecutor() as threads:
                try:
                    return threads.submit(app.run, own.bootstrap, until="end").result(timeout=20).read
                finally:
                    app.stop()

        assert count_new_rows() == len(NUMBERS)
        admin.alter_topic_settings(
            source, set={"tier": "on", "tier_upload_ms": "1000", "local_retention_ms": "1000"}
        )
        asyncio.run(
            until(lambda: any(it.local_start_offset for it in admin.describe_tier([source]).partitions))
        )
        bucket.rename(tmp_path / "away")
        bucket.touch()
        assert count_new_rows() == len(NUMBERS)
