"""Tables end as in a fresh run, however versions mix, tasks crash and rows change. SEEDS runs more."""

import os
from functools import partial
from random import Random

import pytest

from streamkeep.streams import count, total
from tests.support.streams.rolling import Rolling

CHOICES = {
    "amount": ["amount", "sum"],
    "name": ["name", "title"],
    "least": [0, 3],
    "tier": [0, 2],
    "fee": [0, 100],
    "on": ["buyer", "seller"],
    "most": [5, 1_000],
}
TABLES = ("sales", "small", "by-name", "paid", "taxed", "pairs", "bought")


def program(app, *, how, reads, amount, name, least, tier, fee, on, most):
    """`amount` and `name` are the names of fields, so one version's functions fail on another's rows."""
    orders, people, payments, taxes = (
        app.table(each, key=str, value=dict) for each in ("orders", "people", "payments", "taxes")
    )
    orders = orders.filter(lambda it: it["n"] >= least).map(lambda it: it | {amount: it["n"]})
    people = people.filter(lambda it: it["n"] >= tier).map(lambda it: {name: f"k{it['n']}"})

    def merge(order, person):
        person = person or {name: "nobody"}
        return {"price": order[amount] + fee} | ({name: person[name]} if reads else person)

    sales = getattr(orders, how)(people, merge, on=lambda it: it[on], name="sales")
    sales.to("sales")
    sales.filter(lambda it: it["price"] < most).map(lambda it: [it[name]]).to("small")
    sales.group_by(lambda it: it[name]).agg(n=count(), sum=total(lambda it: it["price"])).to("by-name")
    sales.join(payments, lambda sale, payment: [sale[name], sale["price"], payment["n"]]).to("paid")
    sales.join(taxes, lambda sale, tax: [sale[name], tax["n"]], on=lambda it: it[name]).to("taxed")
    payments.join(sales, lambda _, sale: [sale[name]], on=lambda it: it["buyer"]).to("bought")
    getattr(orders, how)(people, merge, name="pairs").to("pairs")


def random_update(rng):
    row = {"n": rng.randrange(7), "buyer": f"k{rng.randrange(7)}", "seller": rng.choice([None, "k1", "k2"])}
    topic = rng.choice(["orders", "orders", "people", "people", "payments", "taxes"])
    return topic, f"k{rng.randrange(7)}", None if rng.random() < 0.1 else row


def restart(app, number, versions, rng):
    """The task may commit during its filling, and be taken over by another version before the end."""
    for _ in app.start(number, rng.choice(versions)):
        if rng.random() < 0.3:
            app.run.commit(app.task(number))
        if rng.random() < 0.03:
            restart(app, number, versions, rng)
            return


@pytest.mark.parametrize("seed", sorted({*range(int(os.environ.get("SEEDS", "8"))), 121, 152, 273}))
def test_no_function_stops_the_application_and_the_tables_equal_those_of_a_fresh_run(seed, monkeypatch):
    monkeypatch.setattr("streamkeep.streams.engine.filling.rows._CHUNK_ROWS", 2)
    rng = Random(seed)
    shape = {"how": rng.choice(["join", "left_join"]), "reads": rng.random() < 0.5}
    old = {name: rng.choice(values) for name, values in CHOICES.items()}
    new = old | {name: rng.choice(CHOICES[name]) for name in rng.sample(list(CHOICES), rng.choice([2, 7]))}
    versions = [partial(program, **shape, **each) for each in (old, new)]
    app, updates = Rolling(versions[0]), [random_update(rng) for _ in range(50)]
    for update in updates:
        app.write(*update)
    app.run.settle()
    for _ in range(200):
        number, draw = rng.randrange(len(app.specs)), rng.random()
        if draw < 0.06:
            restart(app, number, versions, rng)
        elif draw < 0.2:
            updates.append(random_update(rng))
            app.write(*updates[-1])
        elif draw < 0.5:
            app.run.commit(app.task(number))
        else:
            while app.task(number).step() and rng.random() < 0.7:
                pass
    last = rng.choice(versions)
    for number in range(len(app.specs)):
        app.deploy(last, [number])
    fresh = Rolling(last)
    for update in updates:
        fresh.write(*update)
    fresh.run.settle()
    assert {each: app.rows(each) for each in TABLES} == {each: fresh.rows(each) for each in TABLES}
    written = app.run.environment.metrics.written
    app.deploy(last)
    assert app.run.environment.metrics.written == written
