"""A reset to a time emits the open windows as an undisturbed run does, and repeats nothing else too early."""

import pytest

from streamkeep.streams import ProcessingError, daily, hopping, session, sliding, total, tumbling
from tests.integration.test_streams_deployments import Shop, cluster, shop

__all__ = ["cluster", "shop"]


def sell(shop, *times):
    for time in times:
        shop.send("orders", time, a=time)


def per_hundred(shop):
    shop.orders().window(tumbling("100ms")).count(name="w").to(shop.out)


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
            (results := stream.window(each).agg(n=total())).to(shop.out)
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
        orders.window(tumbling("100ms")).count().to(shop.out)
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
        tens.window(tumbling("100ms")).agg(n=total(lambda it: it.value)).to(shop.out)

    sell(shop, 105, 125, 145)
    shop.run(version, finish=False)
    shop.reset(since_ms=140)
    shop.run(version, finish=False)
    sell(shop, 106)
    shop.run(version)
    assert counts(shop) == [(100, {"n": 4})] and "no longer corrects closed windows" in caplog.text


def test_an_open_session_is_found_in_state_that_is_not_plain_json(shop):
    def version(shop):
        seen = shop.orders().window(session("30ms")).fold(set, lambda all_, it: all_ | {it}, merge=set.union)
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
        shop.orders().count().changes().window(tumbling("100ms")).count(name="w").to(shop.out)

    sell(shop, 105, 145)
    shop.run(version, finish=False)
    shop.reset(since_ms=140)
    shop.run(version)
    assert not shop.read()
    assert "still open are lost" in caplog.text and "reset to 1970-01-01T00:00:00.100Z" in caplog.text


def test_records_that_an_open_window_has_lost_are_announced(shop, caplog):
    sell(shop, 105)
    shop.run(per_hundred, finish=False)
    shop.trim("orders")
    sell(shop, 125, 145)
    shop.run(per_hundred, finish=False)
    shop.reset(since_ms=140)
    shop.run(per_hundred)
    assert "from after 1970-01-01T00:00:00.100Z may have been deleted" in caplog.text
