"""Dead letters and late records are plain JSON, although internal topics and stores put types before it."""

from operator import itemgetter

import pytest

from streamkeep.streams import App, tumbling

ROW = {"shop": "a", "price": "9.90"}


def send(test, topic="in", at=0):
    test.send(topic, ROW, key="a", at=at, headers={"streamkeep.types": "shop=text,price=decimal"})


def fail(*_):
    raise ValueError("no")


@pytest.mark.parametrize("is_filtered", [False, True])
def test_a_late_record_that_was_repartitioned(is_filtered):
    app = App("shop")
    orders = app.stream("in", key=str, value=dict)
    (orders.filter(bool) if is_filtered else orders).window(tumbling("1m"), grace="0s").count().to("out")
    with app.test(partitions=2) as test:
        send(test, at=600_000)
        send(test, at=0)
        assert test.read("shop.too-late") == [("a", ROW)]


def test_a_dead_letter_that_was_repartitioned():
    app = App("shop", errors="dead")
    app.stream("in", key=str, value=dict).key_by(itemgetter("shop")).fold(int, fail).to("out")
    with app.test() as test:
        send(test)
        assert test.read("dead") == [("a", ROW)]


def test_the_dead_letter_of_a_stored_row():
    app = App("shop", errors="dead")
    orders, shops = (app.table(each, key=str, value=dict) for each in ("in", "shops"))
    orders.join(shops, fail, on=itemgetter("shop")).to("out")
    with app.test() as test:
        send(test, "shops")
        send(test)
        assert test.read("dead") == [("a", ROW)]
