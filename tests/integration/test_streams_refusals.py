"""What the topics or a change show to be wrong is refused before any result, with advice that works."""

import re
import shlex
from functools import partial
from time import monotonic_ns

import pytest

from streamkeep.blocking import Admin, Producer
from streamkeep.streams import TopologyError, count, tumbling
from tests.integration.test_streams_deployments import Shop, cluster, shop, tokens
from tests.support.cli.program import Streamctl

__all__ = ["cluster", "shop"]

STARTED = monotonic_ns()


def start(shop, version, **options):
    return shop.build(version).run(shop.bootstrap, until="end", finish=True, **options)


def refusal_of(shop, version, match=None, **options):
    with pytest.raises(TopologyError, match=match) as error:
        start(shop, version, **options)
    return error.value


def topics(shop):
    with Admin(shop.bootstrap) as admin:
        return {each.name for each in admin.list_topics() if each.name.startswith(shop.name)}


def create(shop, topic, **settings):
    with Admin(shop.bootstrap) as admin:
        admin.create_topic(topic, partitions=1, settings=settings)


@pytest.fixture
def follow(shop, tmp_path):
    def run_commands(error, *options):
        for each in error.refusals:
            command = re.search(r"`streamctl ([^`]+)`", each.advice)[1]
            Streamctl(tmp_path, shop.bootstrap)(*shlex.split(command), *options)

    return run_commands


def groups(shop):
    return shop.table("orders").group_by(str).agg(n=count())


def hours(shop, **options):
    return shop.orders().window(tumbling("1h"), grace="0s", **options).count()


@pytest.mark.parametrize(
    ("version", "policy", "problem"),
    [
        (lambda it: groups(it).to(it.out), "delete", "is not compacted"),
        (lambda it: groups(it).to_rows(it.out, key="a"), "compact,delete", "deletes unchanged rows"),
        (lambda it: hours(it).map(str).to(it.out), "compact", "erase the earlier ones"),
        (lambda it: hours(it, emit="updates").to_rows(it.out, key="a"), "delete", "is not compacted"),
    ],
)
def test_a_topic_that_would_erase_or_repeat_results_is_refused(shop, follow, version, policy, problem):
    create(shop, shop.out, cleanup_policy=policy)
    shop.send("orders", a=1)
    before = topics(shop)

    error = refusal_of(shop, version, problem)

    assert error.message.startswith(f"{__file__}:{version.__code__.co_firstlineno}: ")
    assert topics(shop) == before and shop.read() == []
    follow(error)
    assert start(shop, version).written


@pytest.mark.parametrize(
    ("version", "policy"),
    [
        (lambda it: groups(it).changes().to(it.out), "delete"),
        (lambda it: hours(it).key_by(lambda _: "latest").to(it.out), "compact"),
        (lambda it: [(rows := groups(it)).to(it.out), rows.changes().to(it.out)], None),
    ],
)
def test_a_topic_that_suits_its_output_is_accepted_at_each_start(shop, version, policy):
    if policy:
        create(shop, shop.out, cleanup_policy=policy)
    for value in (1, 2):
        shop.send("orders", a=value)
        assert start(shop, version).read


def test_the_faults_of_inputs_and_outputs_are_reported_together(shop, follow):
    def version(shop):
        groups(shop).to(shop.out)
        shop.app.table(shop.topic("rates"), key=str, value=int, everywhere=True)
        shop.table("missing")

    create(shop, shop.out)
    create(shop, shop.topic("rates"), retain_for=shop.name)
    error = refusal_of(shop, version, "refused for 3 reasons")
    first = version.__code__.co_firstlineno
    assert [each.line for each in error.refusals[:2]] == [f"{__file__}:{first + it}" for it in (1, 2)]
    error.refusals = error.refusals[:2]
    follow(error)
    create(shop, shop.topic("missing"))
    start(shop, version)


def test_another_form_of_results_is_refused_once_the_topic_has_some(shop, follow):
    plain, rows = (lambda it: groups(it).to(it.out)), (lambda it: groups(it).to_rows(it.out, key="a"))
    start(shop, rows)
    shop.send("orders", a=1)
    start(shop, plain)
    follow(refusal_of(shop, rows, "another form"), "--yes")
    start(shop, rows)
    assert [row for _, row in shop.read()] == [{"a": "1", "n": 1}]


def counting(shop, name="n"):
    shop.orders().count(name=name).to(shop.out)


def test_a_token_accepts_its_changes_once_and_no_later_ones(shop):
    shop.send("orders", a=1)
    start(shop, Shop.orders)
    before = topics(shop)
    (token,) = set(tokens(refusal_of(shop, counting, "'n' starts empty")))
    refusal_of(shop, partial(counting, name="other"), accept=token)
    assert topics(shop) == before

    start(shop, counting, accept=token)
    start(shop, counting)
    start(shop, counting, accept=token)

    start(shop, Shop.orders)  # The step has stored nothing, so it can be taken back.
    refusal_of(shop, counting, "'n' starts empty", accept=token)


def test_the_advised_reset_gives_a_new_step_all_records(shop, follow):
    shop.send("orders", a=1)
    start(shop, Shop.orders)
    follow(refusal_of(shop, counting), "--yes")
    start(shop, counting)
    assert shop.read() == [("a", 1)]


def test_a_step_that_has_missed_no_record_needs_no_consent(shop):
    shop.send("customers", a=1)
    shop.send("orders", a=1)
    start(shop, Shop.table)
    start(shop, lambda it: it.orders().join(it.table(), max).count().to(it.out))
    assert shop.read() == [("a", 1)]


@pytest.mark.parametrize("name", ["n", "renamed"])
def test_the_reset_of_a_step_is_the_consent_to_its_empty_start(shop, name):
    shop.send("orders", a=1)
    start(shop, counting)
    shop.reset("n")
    shop.send("orders", b=1)
    start(shop, partial(counting, name=name))
    assert shop.read() == [("a", 1), ("b", 1)]


def test_a_changed_function_needs_consent_but_the_time_of_a_start_in_a_merge_does_not(shop, monkeypatch):
    def priced(shop, factor=1):
        prices = shop.table().map(lambda row: row * factor)
        shop.orders().join(prices, lambda _, price: [price, STARTED]).to(shop.out)

    shop.send("customers", a=1)
    for _ in range(2):
        shop.send("orders", a=0)
        start(shop, priced)
        monkeypatch.setitem(globals(), "STARTED", STARTED + 1)
    token = tokens(refusal_of(shop, partial(priced, factor=2), "keep their results"))
    start(shop, partial(priced, factor=2), accept=token)
    refusal_of(shop, partial(priced, factor=3), "keep their results", accept=token)


def capture(shop, topic, op, committed_ms, *others):
    with Producer(shop.bootstrap) as producer:
        headers = [("op", op), ("committed_ms", b"%d" % committed_ms), *others]
        producer.send(shop.topic(topic), b"1", key=b"a", headers=headers)


def test_a_resumed_copy_is_not_a_second_one(shop):
    def version(shop):
        shop.orders().count(name="sums").to(shop.out)

    for committed_ms in (1, 2):
        capture(shop, "orders", b"r", committed_ms, ("copy", b"0/1"))
        start(shop, version)
    capture(shop, "orders", b"r", 3, ("copy", b"0/2 column tax was added with values"))
    refusal_of(shop, version, "from offset 2 on")
    assert dict(shop.read()) == {"a": 2}


@pytest.mark.parametrize(("first", "drops_copies"), [(b"r", False), (b"c", True)])
def test_a_second_copy_is_not_counted_unasked(shop, first, drops_copies):
    def version(shop, drops_copies=False):
        orders = shop.orders()
        if drops_copies:
            orders = (
                orders.records().filter(lambda it: ("op", b"r") not in it.headers).map(lambda it: it.value)
            )
        orders.left_join(shop.table(), lambda *_: 1).count(name="sums").to(shop.out)

    for run in range(2):
        capture(shop, "orders", first, 1)
        capture(shop, "customers", b"r", run)
        start(shop, version)
    capture(shop, "orders", b"r", 2)
    for _ in range(2):
        error = refusal_of(shop, version, "from offset 2 on.*'sums' would count its rows again")
    assert dict(shop.read()) == {"a": 2}

    start(shop, partial(version, drops_copies=drops_copies), accept=() if drops_copies else tokens(error))
    start(shop, partial(version, drops_copies=drops_copies))
    assert dict(shop.read()) == {"a": 2 if drops_copies else 3}
