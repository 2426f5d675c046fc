"""The `http` sink against servers that misbehave. tests/connectors/http runs it against ClickHouse."""

import asyncio
import gc
import itertools
import json
import logging
import random
import ssl
from base64 import b64encode
from contextlib import asynccontextmanager, closing, nullcontext
from ipaddress import ip_address

import pytest
from cryptography import x509

from streamkeep import Consumer, Producer
from streamkeep.connect import Refused, Unavailable
from streamkeep.connect.connectors.http import endpoint, sink
from streamkeep.connect.tasks import garbage, progress
from streamkeep.connect.tasks.sink_consumer import PartitionBuffer
from streamkeep.connect.testing import check, kill_at_every_await, run_once, running
from streamkeep.datatypes.row_keys import key_header
from streamkeep_common.retry import RetryPolicy
from streamkeep_local.certificates import Authority
from tests.integration.connect import samples
from tests.integration.connect.web_server import WebServer, response
from tests.support.waiting import until

both_formats = pytest.mark.parametrize("form", ["record", "jsonl"])
NUMBERS = [str(each) for each in range(12)]
_names = itertools.count()


@pytest.fixture(autouse=True)
def short_backoff(monkeypatch):
    for module in (sink, progress):
        monkeypatch.setattr(module, "RETRY", RetryPolicy(first_wait_ms=1, max_wait_ms=2))


@pytest.fixture
async def server():
    async with WebServer().listening() as started:
        yield started


@pytest.fixture
def http(server):
    def http(topic, form="record", **config):
        rules = [{"status": [400, 500], "text": "^bad row"}]
        defaults = {"url": server.url, "format": form, "bad_records": rules, "batch_wait_s": 0}
        common = {"name": f"http{next(_names)}", "connector": "http", "dead_letters": f"{topic}.dead"}
        return common | {"topics": [topic], "config": defaults | config}

    return http


@pytest.fixture
def dead(cluster):
    async def dead(topic):
        return [each.value.decode() for each in await cluster.records(f"{topic}.dead")]

    return dead


def refusing_negatives(request):
    return response(500, "bad row") if b"-" in request.body else None


async def hang(reader, _writer):
    await reader.read()


async def close_at_once(_reader, writer):
    writer.close()


async def close_midway(_reader, writer):
    writer.write(response(200, "accepted")[:-3])


def endless(beginning, piece, pause_s=0):
    async def respond(_reader, writer):
        writer.write(beginning)
        while True:
            writer.write(piece)
            await writer.drain()
            await asyncio.sleep(pause_s)

    return respond


@both_formats
async def test_a_kill_at_every_await_loses_no_record(cluster, fill, server, http, form):
    topic, server.fault, outcomes = await fill([1, -1, 2]), refusing_negatives, []

    @asynccontextmanager
    async def scenario():
        server.lines, server.requests = [], []
        yield (definition := http(topic, form))
        outcomes.append(server.lines)
        assert list(dict.fromkeys(server.lines)) == ["1", "2"]
        letter = (await cluster.records(f"{topic}.dead"))[-1]
        assert (letter.value, dict(letter.headers)["error.connector"].decode()) == (b"-1", definition["name"])
        assert len({each.headers["Idempotency-Key"] for each in server.requests}) == (
            3 if form == "record" else 1
        )

    assert await kill_at_every_await(cluster.bootstrap, scenario) > 10
    assert any(len(each) > 2 for each in outcomes), "no kill fell between a request and its commit"


@both_formats
async def test_no_status_of_an_outage_or_a_wrong_setting_rejects_a_record(
    cluster, fill, server, http, *, dead, form
):
    statuses = [301, 302, 307, 308, 400, 401, 403, 404, 405, 407, 408, 413, 415, 422, 429, 500, 502, 503, 504]
    definition = http(topic := await fill(NUMBERS), form)
    for status in statuses:
        page = response(status, "<html>Proxy</html>", f"Location: {server.url}/elsewhere")
        server.fault = lambda _, page=page: page
        with pytest.raises(Unavailable, match=f"answered {status}"):
            await run_once(cluster.bootstrap, definition)
    server.fault = lambda _: None
    await run_once(cluster.bootstrap, definition)
    assert (server.lines, await dead(topic)) == (NUMBERS, [])
    assert {each.target for each in server.requests} == {"/"}


FAULTS = {
    "500": (response(500, "overloaded"), 20),
    "hangs": (hang, 2),
    "closes": (close_at_once, 4),
    "closes midway": (close_midway, 4),
    "is not HTTP": (b"SSH-2.0\r\n\r\n", 4),
    "drips": (endless(b"HTTP/1.1 200 OK\r\n\r\n", b".", 0.01), 1),
    "endless body": (endless(b"HTTP/1.1 500 X\r\n\r\n", b"bad row" * 9_000), 1),
    "endless headers": (endless(b"HTTP/1.1 200 OK\r\n", b"A: b\r\n" * 1_000), 4),
    "endless 100": (endless(b"", b"HTTP/1.1 100 Continue\r\n\r\n"), 1),
}


@both_formats
@pytest.mark.parametrize("name", FAULTS)
async def test_a_failing_server_costs_no_record(cluster, fill, server, http, *, dead, form, name):
    topic, script = await fill(NUMBERS), iter([None, *itertools.repeat(*FAULTS[name])])
    server.fault = lambda _: next(script, None)
    async with running(cluster.bootstrap, http(topic, form, timeout_s=0.3, batch_records=5)):
        await until(lambda: NUMBERS[-1] in server.lines)
    assert (list(dict.fromkeys(server.lines)), await dead(topic)) == (NUMBERS, [])


async def test_retries_do_not_keep_the_buffers_of_earlier_attempts(
    cluster, fill, server, http, *, monkeypatch, request
):
    monkeypatch.setattr(garbage, "LIMIT_BYTES", 3_000)
    request.addfinalizer(gc.enable)
    gc.disable()
    topic, server.fault = await fill([10**1_000]), lambda _: response(503)
    async with running(cluster.bootstrap, http(topic, "jsonl")):
        await until(lambda: len(server.requests) >= 10)
    assert sum(type(each) is PartitionBuffer and each.key.topic == topic for each in gc.get_objects()) < 7


@both_formats
async def test_a_slow_servers_backlog_does_not_keep_partitions_from_a_new_task(
    cluster, fill, server, http, form
):
    async def slowly(_reader, writer):
        await asyncio.sleep(0.02)
        writer.write(response(200, "", "Connection: close"))

    topic = await cluster.topic(partitions=2)
    for partition in range(2):
        await fill(range(1_000), topic, partition=partition)
    definition, server.fault = http(topic, form, batch_records=2), lambda _: slowly
    group = f"connect.{definition['name']}"
    async with running(cluster.bootstrap, definition), Consumer(cluster.bootstrap, group=group) as other:
        await until(lambda: server.requests)
        await other.subscribe(topic)
        await other.next_batches()
        assert sum(len(each.body.split()) for each in server.requests) < 1_000


async def test_an_endless_response_is_cut_off_by_its_size(cluster, fill, server, http, monkeypatch):
    monkeypatch.setattr(endpoint, "_MAX_RESPONSE_BYTES", 2**20)
    server.fault = lambda _: endless(b"HTTP/1.1 200 OK\r\n\r\n", b"." * 65_536)
    with pytest.raises(Unavailable, match="exceeds 1 MiB"):
        await run_once(cluster.bootstrap, http(await fill([1])))


@both_formats
async def test_bad_records_are_found_although_every_other_request_is_throttled(
    cluster, fill, server, http, *, dead, form
):
    topic, script = await fill([-1, *NUMBERS, -2]), itertools.cycle([None, response(429)])
    server.fault = lambda request: next(script) or refusing_negatives(request)
    await run_once(cluster.bootstrap, http(topic, form))
    assert (server.lines, await dead(topic)) == (NUMBERS, ["-1", "-2"])


async def test_retry_after_sets_both_short_and_long_waits(cluster, fill, server, http, caplog):
    script = iter([None, response(429, "", "Retry-After: 1"), response(500, "bad row", "Retry-After: 900")])
    server.fault = lambda _: next(script)
    async with running(cluster.bootstrap, http(await fill([1, 2]))) as run:
        await run.wait_for("retrying")
    assert "again in 1.0 s" in caplog.text
    assert "again in 900.0 s" in caplog.text


async def test_a_rule_that_every_request_matches_rejects_nothing(cluster, fill, server, http, dead):
    topic, server.fault = await fill(NUMBERS), lambda _: response(400, "bad row")
    with pytest.raises(Unavailable, match="an empty batch matches"):
        await run_once(cluster.bootstrap, http(topic, "jsonl"))
    assert await dead(topic) == []


@both_formats
async def test_only_a_long_run_of_refusals_gets_a_notice(cluster, fill, server, http, *, caplog, form):
    server.fault = refusing_negatives
    definition = http(topic := await fill([*[-1] * 9, 1, -1]), form)
    await run_once(cluster.bootstrap, definition)
    assert "in a row" not in caplog.text
    await fill([-1] * 11, topic)
    await run_once(cluster.bootstrap, definition)
    assert caplog.text.count("has refused 10 records in a row") == 1


async def test_a_server_may_refuse_empty_batches(cluster, fill, server, http, dead):
    server.fault = lambda request: refusing_negatives(request) if request.body else response(400, "no data")
    await run_once(cluster.bootstrap, http(topic := await fill([1, -1, 2]), "jsonl"))
    assert (server.lines, await dead(topic)) == (["1", "2"], ["-1"])


async def test_a_large_batch_is_split_and_retries_repeat_no_finished_part(cluster, fill, server, http, dead):
    definition = http(topic := await fill([*NUMBERS, 10**30, 12]), "jsonl")
    server.fault = lambda request: response(413) if len(request.body) > 10 else None
    for _ in range(3):
        with pytest.raises(Unavailable, match=rf"offset 12 of {topic}/0, .* 413.*bad_records"):
            await run_once(cluster.bootstrap, definition)
    definition["config"]["bad_records"] = [{"status": 413}]
    await run_once(cluster.bootstrap, definition)
    assert (server.lines, await dead(topic)) == ([*NUMBERS, "12"], [str(10**30)])


@pytest.mark.parametrize("rules", [[], [{"status": 413}]])
async def test_batches_stay_within_a_limit_that_the_server_has_shown(cluster, fill, server, http, rules):
    definition = http(topic := await fill(range(1_000, 1_200)), "jsonl", bad_records=rules)
    server.fault = lambda request: response(413) if len(request.body) > 200 else None
    async with running(cluster.bootstrap, definition):
        await until(lambda: len(server.lines) == 200)
        server.requests.clear()
        await fill(range(1_200, 1_400), topic)
        await until(lambda: len(server.lines) == 400)
    assert server.lines == list(map(str, range(1_000, 1_400)))
    assert max(len(each.body) for each in server.requests) <= 200


async def test_each_record_is_one_line_or_one_dead_letter_even_after_an_outage(
    cluster, fill, server, http, dead
):
    bad = ["1\n2", '{"a":', "", "text"]
    definition = http(topic := await fill([bad[0], '{\r\n"a": 1}\n', *bad[1:], "\n2"]), "jsonl")
    script = iter([response(503)] * 2)
    server.fault = lambda _: next(script, None)
    async with running(cluster.bootstrap, definition):
        await until(lambda: " 2" in server.lines)
    assert (list(map(json.loads, server.lines)), await dead(topic)) == ([{"a": 1}, 2], bad)


async def test_without_dead_letters_a_bad_record_stops_the_task(cluster, fill, server, http):
    server.fault = refusing_negatives
    with pytest.raises(Refused, match=r"offset 1 of .* bad row"):
        await run_once(cluster.bootstrap, http(await fill([1, -1, 2]), "jsonl") | {"dead_letters": ""})
    assert server.lines == ["1"]


@both_formats
async def test_only_values_reach_the_server(cluster, server, http, form):
    topic = await cluster.topic(partitions=1)
    async with Producer(cluster.bootstrap) as producer:
        await producer.send(topic, None, key=b"deleted")
        await producer.send(topic, b"1", key=b"\r\nmine: 1", headers={"Host": b"mine", "mine": b"1"})
    await run_once(
        cluster.bootstrap, http(topic, form, headers={"content-type": "text/plain"}, envelope=False)
    )
    (request,) = server.requests
    assert "mine" not in f"{request.target} {request.headers}"
    assert request.headers.get_all("Content-Type") == ["text/plain"]


@both_formats
async def test_a_receiver_that_applies_envelopes_ends_with_the_topics_rows(
    cluster, server, http, *, dead, form, caplog
):
    topic, chance, rows = await cluster.topic(partitions=2), random.Random(0), {}
    async with Producer(cluster.bootstrap) as producer:
        await producer.send(topic, b"text", key=b"bad")
        for number in range(40):
            key, value = chance.choice("abcdef"), chance.choice([None, b"null", b'{\n"n": %d}' % number])
            await producer.send(topic, value, key=key.encode())
            rows[key] = value
    script = iter([None, response(503), close_midway])
    server.fault = lambda _: next(script, None)
    definition = http(topic, form, envelope=True, batch_records=5)
    with pytest.raises(Unavailable):
        await run_once(cluster.bootstrap, definition)
    await run_once(cluster.bootstrap, definition)
    copy = {}
    for each in map(json.loads, [it.body for it in server.requests] if form == "record" else server.lines):
        copy[each["key"]] = each["value"]
        if each["deleted"]:
            del copy[each["key"]]
    assert copy == {key: json.loads(value) for key, value in rows.items() if value is not None}
    assert (set(await dead(topic)), "skipped" in caplog.text) == ({"text"}, False)


@pytest.mark.parametrize("is_compacted", [True, False])
async def test_a_new_sink_refuses_a_table_before_its_first_request(cluster, server, http, is_compacted):
    topic = await cluster.topic(settings={"cleanup_policy": "compact" if is_compacted else "delete"})
    async with Producer(cluster.bootstrap) as producer:
        await producer.send(topic, b"1", key=b"k", headers={} if is_compacted else [key_header(["id"])])
    definition = http(topic)
    for _ in range(2):
        with pytest.raises(Refused, match="Set envelope = true"):
            await run_once(cluster.bootstrap, definition)
    assert server.requests == []
    definition["config"]["envelope"] = False
    await run_once(cluster.bootstrap, definition)
    assert [each.body for each in server.requests] == [b"1"]


@pytest.mark.parametrize("is_of_earlier_release", [True, False])
async def test_only_a_sink_of_an_earlier_release_skips_a_tombstone_unasked(
    cluster, fill, server, http, *, monkeypatch, is_of_earlier_release
):
    definition = http(topic := await fill([1]))
    with monkeypatch.context() as patched:
        patched.setattr(sink.HttpSink, "has_changed_defaults", not is_of_earlier_release)
        await run_once(cluster.bootstrap, definition)
    async with Producer(cluster.bootstrap) as producer:
        await producer.send(topic, None, key=b"deleted")
        await producer.send(topic, b"2", key=b"kept")
    with nullcontext() if is_of_earlier_release else pytest.raises(Refused, match="has a tombstone"):
        await run_once(cluster.bootstrap, definition)
    assert [each.body for each in server.requests] == ([b"1", b"2"] if is_of_earlier_release else [b"1"])


async def test_records_that_transforms_merge_or_multiply_have_different_keys(cluster, fill, server, http):
    topics = [await cluster.topic(settings={"retention_ms": "-1"}) for _ in range(2)]
    for topic in topics:
        await fill([0], topic, timestamps_ms=1_700_000_000_000)
    transforms = [f"{samples.__name__}:doubled", {"type": "route", "topic": "one"}]
    await run_once(cluster.bootstrap, http(topics[0]) | {"topics": topics, "transform": transforms})
    assert len({each.headers["Idempotency-Key"] for each in server.requests}) == 4


async def test_secrets_that_a_server_quotes_are_shown_nowhere(
    cluster, fill, server, http, *, monkeypatch, caplog
):
    caplog.set_level(logging.DEBUG)
    monkeypatch.setenv("HOOK", f"http://me:sesame%401@127.0.0.1:{server.port}/x/sesame-2?sig=sesame%2B3")
    definition = http(topic := await fill([1, 2]), url="${env:HOOK}", secret_headers={"X-Key": "Key sesame4"})
    statuses, login = iter([400]), b64encode(b"me:sesame@1").decode()
    server.fault = lambda it: response(next(statuses, 404), f"bad row \x1b {it.target} {it.headers} sesame4")
    async with running(cluster.bootstrap, definition) as run:
        status = await run.wait_for("retrying")
    (letter,) = await cluster.records(f"{topic}.dead")
    assert server.requests[0].headers["Authorization"] == f"Basic {login}"
    for shown in (
        status.error,
        status.traceback,
        dict(letter.headers)["error.message"].decode(),
        caplog.text,
    ):
        assert "[hidden]" in shown
        assert [each for each in ("sesame", login, "\x1b") if each in shown] == []


async def test_a_path_and_a_header_that_are_not_declared_as_secret_are_hidden_too(
    cluster, fill, server, http, caplog
):
    definition = http(topic := await fill([1, 2]), url=f"{server.url}/sesame", headers={"X-Key": "sesame"})
    statuses = iter([400])
    server.fault = lambda it: response(
        next(statuses, 308), f"bad row {it.target} {it.headers}", f"Location: {it.target}"
    )
    caplog.set_level(logging.DEBUG)
    async with running(cluster.bootstrap, definition) as run:
        status = await run.wait_for("retrying")
    (letter,) = await cluster.records(f"{topic}.dead")
    assert "X-Key: [hidden]" in status.error
    assert "Location" in caplog.text
    assert "sesame" not in f"{status} {letter.headers} {caplog.text}"


async def test_requests_go_through_the_proxy_whose_login_is_hidden(cluster, fill, server, http):
    origin, login = WebServer().url, b64encode(b"me:sesame").decode()  # Nothing listens there.
    definition = http(await fill([1]), url=f"{origin}/in", proxy_url=server.url.replace("//", "//me:sesame@"))
    await check(cluster.bootstrap, definition)
    server.fault = lambda it: response(407, str(it.headers))
    with pytest.raises(Unavailable, match=r"through the proxy .* 407") as raised:
        await run_once(cluster.bootstrap, definition)
    assert [each for each in ("sesame", login) if each in str(raised.value)] == []
    server.fault = lambda _: None
    await run_once(cluster.bootstrap, definition)
    last = server.requests[-1]
    assert (last.target, last.headers["Proxy-Authorization"]) == (f"{origin}/in", f"Basic {login}")
    assert server.lines == ["1"]


async def test_a_proxy_tunnels_to_a_server_whose_certificate_is_checked(
    cluster, fill, server, http, tmp_path
):
    authority, tls, secure = Authority(tmp_path), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), WebServer()
    tls.load_cert_chain(*authority.issue("hook", names=[x509.IPAddress(ip_address("127.0.0.1"))]))

    async def pass_on(reader, writer):
        with closing(writer):
            while data := await reader.read(65_536):
                writer.write(data)

    async def tunnel(reader, writer):
        server_reader, server_writer = await asyncio.open_connection("127.0.0.1", secure.port)
        writer.write(b"HTTP/1.1 200 OK\r\n\r\n")
        await asyncio.gather(pass_on(reader, server_writer), pass_on(server_reader, writer))

    server.fault = lambda _: tunnel
    definition = http(await fill([1]), url=secure.url.replace("http", "https"), proxy_url=server.url)
    async with secure.listening(tls):
        with pytest.raises(Unavailable, match="certificate"):
            await run_once(cluster.bootstrap, definition)
        definition["config"]["ca_file"] = str(authority.ca_file)
        await run_once(cluster.bootstrap, definition)
    assert (secure.lines, server.requests[-1].target) == (["1"], f"127.0.0.1:{secure.port}")


async def test_only_a_server_with_a_trusted_certificate_gets_records(cluster, fill, http, tmp_path):
    authority, tls, secure = Authority(tmp_path), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), WebServer()
    tls.load_cert_chain(*authority.issue("hook", names=[x509.IPAddress(ip_address("127.0.0.1"))]))
    definition = http(await fill([1]), url=secure.url.replace("http", "https"))
    for action in (check, run_once):
        with pytest.raises(Unavailable, match=f"{secure.port} failed"):
            await action(cluster.bootstrap, definition)
    async with secure.listening(tls):
        for action in (check, run_once):
            with pytest.raises(Unavailable, match="certificate"):
                await action(cluster.bootstrap, definition)
        definition["config"]["ca_file"] = str(authority.ca_file)
        await check(cluster.bootstrap, definition)
        await run_once(cluster.bootstrap, definition)
    assert [each.body for each in secure.requests] == [b"1"]
