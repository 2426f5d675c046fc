"""The transport's pure parts: names, URLs, envelopes, routes, prefetching and revocations."""

import random
from datetime import UTC, datetime

import pytest
from kombu import Connection

from streamkeep import Password, Tls
from streamkeep_celery import envelopes
from streamkeep_celery.names import Names, OwnTopic
from streamkeep_celery.options import Options
from streamkeep_celery.prefetch import AHEAD_S, SURPLUS_S, TURN_S, Prefetch
from streamkeep_celery.revocations import RETRY_GRACE_MS, Revocations, keys_of_command
from streamkeep_celery.routes import Binding
from streamkeep_common.topics import check_topic_name

QUEUES = ["a", "A", "a.dead", "a b", "a/b", "a-b", "a\n", "_control", "", "..", "ü", "é", "\ud800", "x" * 150]


def test_every_queue_has_valid_topics_of_its_own():
    names = Names.from_path("p" * 79)
    queues = [*QUEUES, "x" * 999, "x" * 1_000]
    queues = {*queues, *(names.of_queue(each).removeprefix(names.prefix) for each in queues)}
    topics = [names.of_queue(each) + ending for each in queues for ending in ("", ".dead")]
    topics += map(names.own, OwnTopic)
    assert len(set(topics)) == len(topics)
    for topic in topics:
        check_topic_name(topic)
        assert topic.startswith(names.prefix)


@pytest.mark.parametrize("queue", ["dead", "schedules", "diverged", "about", "offsets", "state", "keyed"])
def test_no_queue_looks_like_a_topic_that_is_derived_from_the_prefix(queue):
    assert not Names().of_queue(queue).endswith(f".{queue}")


@pytest.mark.parametrize(
    ("path", "topic"), [("", "celery.mail"), ("/", "celery.mail"), ("/shop", "shop.mail"), ("/a-", "a-mail")]
)
def test_the_path_is_the_prefix(path, topic):
    assert Options.of(Connection(f"streamkeep://host{path}")).names.of_queue("mail") == topic


def test_a_list_of_urls_names_the_coordinators_whichever_kombu_is_trying():
    urls = [f"streamkeep://ann:p%40ss@{host}/shop?ssl_ca_file=ca.crt" for host in ("a", "[::1]:7")]
    connection = Connection(";".join(urls))
    options = Options.of(connection.clone())
    assert options.bootstrap == ("[::1]:7", "a:7101")
    assert options.security.tls == Tls(ca_file="ca.crt")
    assert options.security.credentials == Password("ann", "p@ss")
    connection.maybe_switch_next()
    assert Options.of(connection) == options


@pytest.mark.parametrize(
    ("url", "words"),
    [
        ("streamkeep://a/two words", "prefix"),
        ("streamkeep://a/shop;streamkeep://b/other", "same user and path"),
        ("streamkeep://a?ssl=no", "ssl must be true"),
        ("streamkeep://a?ssl_ca_certs=x", "no TLS option 'ssl_ca_certs'"),
        ("streamkeep://:secret@a", "without a user"),
    ],
)
def test_an_unclear_url_is_refused(url, words):
    with pytest.raises(ValueError, match=words):
        Options.of(Connection(url))


def message(body="", content_type="application/json", **headers):
    properties = {"reply_to": "", "correlation_id": "id", "delivery_info": {}}
    return {"body": body, "content-type": content_type, "headers": headers, "properties": properties}


@pytest.mark.parametrize("body", ["", '["ü"]', b"\x80\0"])
def test_a_message_is_read_as_it_was_written(body):
    sent = message(body, task="add", at=datetime(2030, 1, 1, tzinfo=UTC))
    expected = body.encode() if isinstance(body, str) else body
    assert envelopes.decode(envelopes.encode(sent)) == sent | {"body": expected}


def test_an_option_that_is_no_json_is_dropped_but_a_header_is_not():
    sent = message(task="add")
    sent["properties"]["signal"] = object()
    assert envelopes.decode(envelopes.encode(sent))["properties"] == message()["properties"]
    with pytest.raises(TypeError):
        envelopes.encode(message(task="add", signal=object()))


def test_an_eta_is_read_as_celerys_worker_reads_it_and_never_from_a_pickle():
    noon = datetime(2030, 1, 1, 12, tzinfo=UTC)
    for eta in ("2030-01-01T12:00:00", "2030-01-01T13:00:00+01:00"):
        assert envelopes.eta_of(message(task="add", eta=eta)) == noon
        assert envelopes.eta_of(message(f'{{"task": "work", "eta": "{eta}"}}')) == noon
        assert (
            envelopes.eta_of(message(f'{{"task": "work", "eta": "{eta}"}}', "application/x-python-serialize"))
            is None
        )
    for eta in (None, "soon", 5):
        assert envelopes.eta_of(message(task="add", eta=eta)) is None


@pytest.mark.parametrize(
    ("pattern", "matching", "others"),
    [
        ("a.*", ["a.b"], ["a", "a.b.c", "b.b"]),
        ("a.#", ["a", "a.b", "a.b.c"], ["ab", "b.a"]),
        ("#.c.*", ["c.d", "a.c.c.d"], ["a.c", "c.d.e"]),
        ("#", ["", "a.b"], []),
        ("a+", ["a+"], ["aa"]),
    ],
)
def test_topic_exchanges_match_as_in_amqp(pattern, matching, others):
    binding = Binding("x", "topic", pattern, "q")
    assert [key for key in [*matching, *others] if binding.matches("x", key)] == matching
    assert not binding.matches("y", matching[0])


def prefetch_of(limit, *queues):
    prefetch = Prefetch()
    prefetch.limit = limit
    for queue in queues:
        prefetch.add_queue(queue)
    return prefetch


def finish(prefetch, now_s):
    prefetch.finished(now_s)
    prefetch.settled(1, now_s)


def test_slow_tasks_are_not_taken_ahead_and_quick_ones_are_handed_back_when_a_slow_one_follows():
    prefetch = prefetch_of(1, "q")
    for number in range(10):
        assert prefetch.wanted("q", number) == 1
        prefetch.arrived("q", [number], number)
        assert prefetch.next_task(0) == ("q", number) and prefetch.wanted("q", number) == 0
        finish(prefetch, number + 0.5)
    for _ in range(10):
        prefetch.arrived("q", ["quick"], 20)
        prefetch.next_task(0)
        finish(prefetch, 20)
    assert prefetch.wanted("q", 20) == 11
    prefetch.arrived("q", list(range(11)), 20)
    assert prefetch.next_task(0) == ("q", 0) and prefetch.next_task(0) is None
    assert prefetch.surplus("q", 20 + 2 * AHEAD_S) == []
    assert prefetch.surplus("q", 20 + SURPLUS_S) == list(range(1, 11))
    assert prefetch.wanted("q", 20 + SURPLUS_S) == 0


def test_a_queue_whose_task_was_handed_back_gets_the_next_free_place():
    prefetch = prefetch_of(1, "near", "far")
    prefetch.arrived("near", ["long"], 0)
    prefetch.next_task(0)
    prefetch.arrived("far", ["late"], 0)
    assert prefetch.surplus("far", SURPLUS_S) == ["late"]
    finish(prefetch, 10)
    assert (prefetch.wanted("near", 10), prefetch.wanted("far", 10)) == (0, 1)
    assert prefetch.wanted("near", 10 + TURN_S) == 1


@pytest.mark.parametrize("seed", range(20))
def test_celery_never_holds_more_than_its_prefetch_count_and_no_task_vanishes(seed):
    rng = random.Random(seed)
    prefetch = prefetch_of(rng.randint(1, 8), *"abc")
    now_s, held, taken, gone = 0.0, 0, 0, []
    for _ in range(500):
        now_s += rng.choice([0, 0, 0.001, 0.5])
        queue = rng.choice("abc")
        count = rng.randint(0, prefetch.wanted(queue, now_s))
        prefetch.arrived(queue, list(range(taken, taken := taken + count)), now_s)
        while found := prefetch.next_task(0):
            gone.append(found[1])
            held += 1
        assert held <= prefetch.limit
        for _ in range(rng.randint(0, held)):
            finish(prefetch, now_s)
            held -= 1
        gone += prefetch.surplus(queue, now_s)
    gone += [task for queue in "abc" for task in prefetch.remove_queue(queue)]
    assert sorted(gone) == list(range(taken))


def revoked_by(time_ms, method, destination=None, **arguments):
    revocations = Revocations()
    for key in keys_of_command({"method": method, "arguments": arguments, "destination": destination}):
        revocations.add(key, time_ms)
    return revocations


def test_a_revoked_id_covers_its_task_and_its_retries_but_not_a_later_use():
    revocations = revoked_by(5_000, "revoke", task_id=["a", "b"])
    assert revocations.cover({"id": "a"}, 0) and revocations.cover({"id": "b"}, 5_000 + RETRY_GRACE_MS)
    assert not revocations.cover({"id": "c"}, 0)
    assert not revocations.cover({"id": "a"}, 5_001 + RETRY_GRACE_MS)
    assert not revoked_by(5_000, "revoke", ["one@host"], task_id="a").cover({"id": "a"}, 0)


@pytest.mark.parametrize("headers", [{"order": "7"}, {"order": ["6", "7"]}, ["order=7"]])
def test_a_revoked_stamp_covers_only_earlier_tasks(headers):
    revocations = revoked_by(5_000, "revoke_by_stamped_headers", headers=headers)
    task = {"id": "a", "stamps": {"order": ["7", "8"]}}
    assert revocations.cover(task, 5_000) and not revocations.cover(task, 5_001)
    assert not revocations.cover({"id": "a", "stamps": {"other": "7"}}, 0)
