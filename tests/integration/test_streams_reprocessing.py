"""A reset to a time emits the open windows as an undisturbed run does, and repeats nothing else too early."""

import asyncio
from unittest.mock import AsyncMock

import pytest

from streamctl.errors import error_text
from streamkeep._cluster.client import Client
from streamkeep.admin.admin import ClusterAdmin
from streamkeep.blocking import Admin, Producer
from streamkeep.streams import ProcessingError, StateError, daily, hopping, session, sliding, total, tumbling
from streamkeep.streams.runtime.offset_copies import OffsetCopies, copy_key
from streamkeep.streams.runtime.session import Session
from streamkeep.streams.runtime.state_marks import group_offsets
from tests.integration.test_streams_deployments import Shop, cluster, shop

__all__ = ["cluster", "shop"]


@pytest.fixture(autouse=True)
def logged_changes(caplog):
    caplog.set_level("INFO", "streamkeep.streams")


def sell(shop, *times):
    for time in times:
        shop.send("orders", time, a=time)


def delete_orders(shop, before):
    with Admin(shop.bootstrap) as admin:
        ends = admin.list_offsets({(shop.topic("orders"), each): "latest" for each in (0, 1)})
        admin.delete_records({it: min(before, end.offset) for it, end in ends.values_or_raise().items()})


def per_hundred(shop):
    shop.orders().window(tumbling("100ms"), grace="0s").count(name="w").to(shop.out)


def counts(shop):
    return [(window["start_ms"], window["value"]) for _, window in shop.read()]


@pytest.mark.parametrize(
    ("windows", "is_rekeyed"),
    [
        ([tumbling("100ms")], False),
        ([daily("Europe/Berlin")], True),
        ([hopping("100ms", "20ms")], True),
        ([sliding("50ms")], False),
        ([session("30ms")], True),
        ([tumbling("10ms"), tumbling("100ms")], True),
    ],
)
def test_open_windows_equal_those_of_a_run_without_the_reset(cluster, windows, is_rekeyed):
    def version(shop):
        stream = (shop.orders().key_by(lambda _: "a") if is_rekeyed else shop.orders()).join(
            shop.table(), max
        )
        stream.to(shop.other)
        for each in windows:
            (results := stream.window(each, grace="0s").agg(n=total())).to(shop.out)
            stream = results.map(lambda it: it.value["n"])

    calm, reset = Shop(cluster), Shop(cluster)
    for each in (calm, reset):
        each.send("customers", 1, a=0)
        sell(each, 50, 105, 125, 145, 165)
    reset.run(version, finish=False)
    repeated = [each for each in reset.read() if each[1]["start_ms"] >= 140]
    reset.reset(since_ms=140)
    for each in (calm, reset):
        sell(each, 185, 260)
        each.run(version)
    assert sorted(reset.read(), key=str) == sorted(calm.read() + repeated, key=str)
    gap = [125] if windows[0].kind == "session" else []
    assert [time for _, time in reset.read("other")][5:] == [*gap, 145, 165, 185, 260]


@pytest.mark.parametrize("resets_again", [False, True])
def test_open_windows_outlive_a_failure_in_the_lead_in_and_further_resets(shop, resets_again):
    def version(shop, poison=0):
        orders = shop.orders().peek(lambda time: 1 / (time - poison))
        orders.window(tumbling("100ms"), grace="0s").count().to(shop.out)
        orders.count().to(shop.other)

    sell(shop, 105, 115, 125, 145)
    shop.run(version, finish=False)
    shop.reset(since_ms=130)
    shop.reset(since_ms=135)
    with pytest.raises(ProcessingError):
        shop.run(lambda it: version(it, poison=115))
    if resets_again:
        shop.reset(since_ms=140)
    shop.run(version)
    assert (counts(shop), dict(shop.read("other"))) == ([(100, 4)], {"a": 1})


def test_an_open_rollup_is_rebuilt_and_counts_a_correction_once(shop, caplog):
    def version(shop):
        tens = shop.orders().window(tumbling("10ms"), allowed_lateness="1s").count()
        tens.window(tumbling("100ms"), grace="0s").agg(n=total(lambda it: it.value)).to(shop.out)

    sell(shop, 105, 125, 145)
    shop.run(version, finish=False)
    shop.reset(since_ms=140)
    shop.run(version, finish=False)
    sell(shop, 106)
    shop.run(version)
    assert counts(shop) == [(100, {"n": 4})] and "no longer corrects closed windows" in caplog.text


def test_an_open_session_is_found_in_state_that_is_not_plain_json(shop):
    def version(shop):
        seen = (
            shop.orders()
            .window(session("30ms"), grace="0s")
            .fold(set, lambda all_, it: all_ | {it}, merge=set.union)
        )
        seen.map(lambda it: len(it.value)).to(shop.out)

    sell(shop, *range(100, 300, 20))
    shop.run(version, finish=False)
    shop.reset(since_ms=270)
    shop.run(version)
    assert shop.read() == [("a", 10)]


@pytest.mark.parametrize("skips", [False, True])
def test_earlier_records_stay_unread_if_the_reset_skips_some_or_is_told_so(shop, skips, caplog):
    sell(shop, 105)
    shop.run(per_hundred, finish=False)
    sell(shop, 110 if skips else 150, 210)
    shop.reset(since_ms=140, drops_open_windows=not skips)
    shop.run(per_hundred)
    assert counts(shop) == [(200, 1)]
    assert "step 'w' emits only windows that begin at or after" in caplog.text


def test_open_windows_that_cannot_be_rebuilt_are_announced(shop, caplog):
    def version(shop):
        shop.orders().count().changes().window(tumbling("100ms"), grace="0s").count(name="w").to(shop.out)

    sell(shop, 105, 145)
    shop.run(version, finish=False)
    shop.reset(since_ms=140)
    shop.run(version)
    assert not shop.read()
    assert "still open are lost" in caplog.text and "reset to 1970-01-01T00:00:00.100Z" in caplog.text


@pytest.mark.parametrize("is_trimmed_after_reset", [False, True])
@pytest.mark.parametrize(
    ("windows", "first_whole"),
    [
        ([tumbling("100ms")], 200),
        ([hopping("100ms", "10ms")], 130),
        ([session("30ms")], 240),
        ([tumbling("10ms"), tumbling("100ms")], 200),
    ],
)
def test_an_open_window_whose_first_records_are_gone_is_left_out(
    cluster, shop, caplog, *, windows, first_whole, is_trimmed_after_reset
):
    def version(shop):
        stream = shop.orders()
        for each in windows:
            stream = stream.window(each, grace="0s").count()
        stream.to(shop.out)

    sell(shop, 105, 125, 135, 145, 165)
    shop.run(version, finish=False)
    earlier = len(shop.read())
    steps = [lambda: delete_orders(shop, before=1), lambda: shop.reset(since_ms=140)]
    for step in steps[::-1] if is_trimmed_after_reset else steps:
        step()
    sell(shop, 240)
    shop.run(version)
    sell(calm := Shop(cluster), 105, 125, 135, 145, 165, 240)
    calm.run(version)
    assert counts(shop)[earlier:] == [each for each in counts(calm) if each[0] >= first_whole]
    assert "their first records may have been deleted" in caplog.text


@pytest.mark.parametrize("resets", [1, 2])
def test_an_idle_partition_whose_records_have_expired_costs_no_open_window(shop, resets):
    def version(shop):
        shop.orders().key_by(lambda _: "a").window(tumbling("100ms"), grace="0s").count().to(shop.out)

    with Producer(shop.bootstrap) as producer:
        producer.send(shop.topic("orders"), b"1", partition=0, timestamp_ms=5)
        producer.flush()
        for time in (105, 145):
            producer.send(shop.topic("orders"), b"1", partition=1, timestamp_ms=time)
    shop.run(version, finish=False)
    with Admin(shop.bootstrap) as admin:
        admin.delete_records({(shop.topic("orders"), 0): -1}).values_or_raise()
    for _ in range(resets):
        shop.reset(since_ms=140)
    shop.run(version)
    assert counts(shop)[-1] == (100, 2)


def test_a_release_that_knows_no_lead_in_finds_offsets_that_it_refuses_until_the_lead_in_ends(shop):
    def version(shop, poison=0):
        shop.orders().peek(lambda time: 1 / (time - poison)).window(tumbling("100ms"), grace="0s").count().to(
            shop.out
        )

    async def offsets():
        async with Client(shop.bootstrap) as client:
            copies = await OffsetCopies(client, shop.name).all(wait=True)
            group = await group_offsets(ClusterAdmin(client), shop.name)
        inputs = [each for each in group if each.topic == shop.topic("orders")]
        return max((group[each].offset, copies[copy_key(each)].offset) for each in inputs)

    sell(shop, 105, 115, 125, 145)
    shop.run(version, finish=False)
    shop.reset(since_ms=140)
    with pytest.raises(ProcessingError):
        shop.run(lambda it: version(it, poison=115))
    assert asyncio.run(offsets()) == (1, 3)
    with Admin(shop.bootstrap) as admin:
        admin.delete_groups([shop.name]).values_or_raise()
    shop.run(version)
    assert (asyncio.run(offsets()), counts(shop)) == ((4, 4), [(100, 4)])


def lose_unread_records(shop):
    sell(shop, 205, 245)
    delete_orders(shop, before=5)
    return 240


def lose_a_record_that_came_before_an_older_one(shop):
    delete_orders(shop, before=1)
    return 140


def lose_the_topic(shop):
    with Admin(shop.bootstrap) as admin:
        admin.delete_topic(shop.topic("orders"))
        admin.create_topic(shop.topic("orders"), partitions=2, settings={"retention_ms": "-1"})
    sell(shop, 145)
    return 140


@pytest.mark.parametrize(
    "lose", [lose_unread_records, lose_a_record_that_came_before_an_older_one, lose_the_topic]
)
def test_no_loss_of_input_makes_a_rebuilt_window_partial(shop, lose, caplog):
    def version(shop):
        shop.orders().key_by(lambda _: "a").window(tumbling("100ms"), grace="10ms").count().to(shop.out)

    sell(shop, 105, 99, 125, 145)
    shop.run(version, finish=False)
    earlier = len(shop.read())
    shop.reset(since_ms=lose(shop))
    sell(shop, 310)
    shop.run(version)
    assert counts(shop)[earlier:] == [(300, 1)]
    assert "their first records may have been deleted" in caplog.text


def failing_at(time):
    def version(shop):
        shop.orders().peek(lambda it: 1 / (it - time)).window(tumbling("100ms"), grace="0s").count().to(
            shop.out
        )

    return version


def interrupt_rebuilding(shop, *, has_committed):
    sell(shop, 105, 115, 125, 145)
    shop.run(failing_at(0), finish=False)
    shop.reset(since_ms=140)
    with pytest.MonkeyPatch.context() as patch, pytest.raises(ProcessingError):
        if not has_committed:
            patch.setattr(Session, "commit", AsyncMock(side_effect=ProcessingError("killed")))
        shop.run(failing_at(115))


@pytest.mark.parametrize("has_committed", [True, False])
@pytest.mark.parametrize("first_kept", [2, 3, 4])
def test_input_lost_during_a_rebuild_stops_the_run_and_the_advice_gives_no_partial_window(
    shop, has_committed, first_kept
):
    interrupt_rebuilding(shop, has_committed=has_committed)
    delete_orders(shop, before=first_kept)
    with pytest.raises(StateError) as raised:
        shop.run(failing_at(0))
    assert error_text(raised.value).endswith(f"reset {shop.name} --to-datetime 1970-01-01T00:00:00.140Z")
    shop.reset(since_ms=140)
    sell(shop, 310)
    shop.run(failing_at(0))
    assert counts(shop) == [(300, 1)]


def test_a_topic_that_is_recreated_before_the_first_commit_of_a_rebuild_stops_the_run(shop):
    interrupt_rebuilding(shop, has_committed=False)
    lose_the_topic(shop)
    with pytest.raises(StateError, match="created again"):
        shop.run(failing_at(0))


def test_a_topic_that_is_recreated_after_a_rebuild_is_read_from_its_beginning(shop):
    def version(shop):
        shop.orders().key_by(lambda _: "a").window(tumbling("100ms"), grace="0s").count().to(shop.out)

    sell(shop, 105, 115, 145)
    shop.run(version, finish=False)
    shop.reset(since_ms=140)
    shop.run(version, finish=False)
    lose_the_topic(shop)
    shop.run(version)
    assert counts(shop) == [(100, 4)]


@pytest.mark.parametrize("is_lost", [True, False])
@pytest.mark.parametrize("graces", [("0ms", "50ms"), ("50ms", "0ms")])
def test_a_program_that_changes_before_the_first_commit_of_a_rebuild_emits_no_partial_window(
    shop, monkeypatch, graces, is_lost
):
    def with_grace(grace):
        return lambda shop: shop.orders().window(tumbling("100ms"), grace=grace).count(name="w").to(shop.out)

    earlier, later = map(with_grace, graces)
    sell(shop, 105, 115, 125, 145)
    shop.run(earlier, finish=False)
    shop.reset(since_ms=140)
    with monkeypatch.context() as patch, pytest.raises(ProcessingError):
        patch.setattr(Session, "commit", AsyncMock(side_effect=ProcessingError("killed")))
        shop.run(earlier)
    delete_orders(shop, before=2 if is_lost else 0)
    if is_lost or graces[0] == "0ms":
        with pytest.raises(StateError, match="Repeat the reset"):
            shop.run(later)
        shop.reset(since_ms=140)
    shop.run(later)
    assert counts(shop) == ([] if is_lost else [(100, 4)])
