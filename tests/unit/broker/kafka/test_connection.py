"""Ordering, limits and shutdown of Kafka connections, in virtual time and with scripted handlers."""

import asyncio
import logging
import struct
from functools import wraps
from inspect import signature
from typing import ClassVar
from unittest.mock import patch

import pytest

from streamkeep import Quota
from streamkeep_broker.kafka import connection, server
from streamkeep_broker.kafka.endpoints import endpoints
from streamkeep_broker.kafka.routes import Access, Handlers, handles
from streamkeep_broker.kafka.wire.errors import ErrorCode
from streamkeep_broker.kafka.wire.handshake import API_VERSIONS, ApiVersionsRequest
from streamkeep_broker.kafka.wire.metadata import METADATA, MetadataRequest
from streamkeep_broker.kafka.wire.schema import Api, Int32, message
from streamkeep_common.authorization.quotas import PRODUCE_BYTES
from streamkeep_common.errors import InvalidSettingError
from streamkeep_common.limits import MIB
from streamkeep_common.seams.tcp import byte_streams
from streamkeep_common.settings import BrokerSettings, CoordinatorSettings
from tests.support.kafka.raw_client import encode_request
from tests.support.kafka.secured import begin_sasl
from tests.support.kafka.simulated import LISTENER, run_kafka_world
from tests.support.waiting import until


@message
class Request:
    wait_ms: Int32 = 0
    reply_bytes: Int32 = 0
    padding: bytes = b""


@message
class Response:
    throttle_time_ms: Int32 = 0
    padding: bytes = b""


VERSIONS = {"min_version": 0, "max_version": 0, "request": Request, "response": Response}
PIPELINED = Api(key=1000, name="Pipelined", max_request_bytes=16 * MIB, **VERSIONS)
BLOCKING = Api(key=1001, name="Blocking", **VERSIONS)
ALL_TOPICS = MetadataRequest(topics=None)
SASL_PLAINTEXT = {
    "broker_principals": "User:ANONYMOUS",
    "coordinator_principals": "User:ANONYMOUS",
    "listeners.kafka.authentication": "scram",
    "listeners.kafka.sasl_plaintext": "on",
}


class Scripted(Handlers):
    """Leaves pipelined requests for the test to answer."""

    calls: ClassVar[list] = []
    events: ClassVar[list] = []

    @handles(PIPELINED, access=Access(needs=[]), quota=PRODUCE_BYTES, is_pipelined=True)
    async def pipelined(self, request, call):
        call.charge(len(request.padding))
        self.calls.append(call)

    @handles(BLOCKING, access=Access(needs=[]))
    async def blocking(self, request, call):
        call.connection.state(State)
        self.events.append("started")
        await asyncio.sleep(request.wait_ms / 1_000)
        self.events.append("finished")
        return Response(padding=bytes(request.reply_bytes))


class State:
    def close(self):
        Scripted.events.append("closed")


@pytest.fixture(autouse=True)
def scripted(monkeypatch):
    monkeypatch.setattr(server, "FAMILIES", (*server.FAMILIES, Scripted))
    monkeypatch.setattr(Scripted, "calls", [])
    monkeypatch.setattr(Scripted, "events", [])


def simulated(**broker_settings):
    """Make a test of `async def story(world, *fixtures)`."""

    def decorate(story):
        @wraps(story)
        def test(**fixtures):
            run_kafka_world(lambda world: story(world, **fixtures), broker_settings=broker_settings)

        del test.__wrapped__
        test.__signature__ = signature(story).replace(
            parameters=list(signature(story).parameters.values())[1:]
        )
        return test

    return decorate


async def seconds_until_closed(client):
    began_s = asyncio.get_running_loop().time()
    await client.reader.read()
    return asyncio.get_running_loop().time() - began_s


# --- order ---


@simulated()
async def test_pipelined_requests_overlap_but_are_answered_in_order(world):
    client = world.connect()
    first, _, third = (client.send(PIPELINED, Request()) for _ in range(3))
    last = client.send(BLOCKING, Request())
    await until(lambda: len(Scripted.calls) == 3)

    Scripted.calls[2].respond(Response(padding=b"third"))
    Scripted.calls[1].respond(None)
    await world.sleep(5)
    assert Scripted.events == []
    Scripted.calls[0].respond(Response(padding=b"first"))

    assert [(await client.receive(each)).padding for each in (first, third, last)] == [
        b"first",
        b"third",
        b"",
    ]


@simulated()
async def test_other_requests_run_one_at_a_time_even_if_they_arrive_byte_by_byte(world):
    client = world.connect()
    for byte in 2 * encode_request(BLOCKING, Request(wait_ms=1_000)):
        client.writer.write(bytes([byte]))
        await world.sleep(0.002)
    await until(lambda: len(Scripted.events) == 4)

    assert Scripted.events == 2 * ["started", "finished"]


@simulated()
async def test_requests_that_were_sent_before_a_disconnect_still_take_effect(world):
    client = world.connect()
    for _ in range(3):
        client.send(BLOCKING, Request(wait_ms=100))
    await client.close()
    await until(lambda: "closed" in Scripted.events)

    assert Scripted.events.count("finished") == 3


@simulated()
async def test_a_disconnect_cancels_a_long_request_and_releases_everything(world):
    waiting, producing = world.connect(), world.connect()
    waiting.send(BLOCKING, Request(wait_ms=2**31 - 1))
    producing.send(PIPELINED, Request(padding=bytes(1_000)))
    await until(lambda: Scripted.calls)
    budget = world.broker.budget
    assert budget.used_bytes > 1_000 and world.metric('kafka_connections{listener="kafka"}') == 2

    await waiting.close()
    await producing.close()
    await world.sleep(connection.ABANDONED_S + 1)
    Scripted.calls[0].hold(5)
    Scripted.calls[0].respond(Response())

    assert Scripted.events == ["started", "closed"]
    assert budget.used_bytes == world.metric('kafka_connections{listener="kafka"}') == 0


# --- limits ---


@pytest.mark.parametrize(
    ("sent", "reason"),
    [
        (struct.pack(">ihhi", -1, 3, 0, 1), "cannot have -1 bytes"),
        (struct.pack(">ihhi", MIB + 1, 3, 0, 1), "the limit is 1048576"),
        (struct.pack(">ihhi", 16 * MIB + 1, 1000, 0, 1), "the limit is 16777216"),
        (struct.pack(">ihhi", 10, 999, 0, 1), "API key 999 is not supported"),
        (struct.pack(">ihhi", 10, 3, 99, 1), "Metadata version 99 is not supported"),
        (struct.pack(">ihhihi", 14, 3, 1, 1, 0, 2**31 - 1), "an array has 2147483647 items"),
        (b"\x16\x03\x01" + bytes(20), "the client uses TLS"),
        (b"GET / HTTP/1.1\r\n\r\n", "not supported"),
    ],
)
@simulated()
async def test_a_malformed_request_closes_its_connection_after_earlier_responses(world, caplog, sent, reason):
    caplog.set_level(logging.INFO)
    client, bystander = world.connect(), world.connect()
    earlier = client.send(METADATA, ALL_TOPICS)
    client.writer.write(sent)

    assert (await client.receive(earlier)).brokers
    assert await seconds_until_closed(client) < 1
    assert reason in caplog.text
    assert world.metric("kafka_malformed_requests_total") == 1
    assert (await bystander.call(METADATA, ALL_TOPICS)).brokers


@simulated()
async def test_a_failing_handler_closes_only_its_connection_and_is_logged(world, caplog):
    client = world.connect()
    client.send(BLOCKING, Request(reply_bytes=-1))

    assert await client.is_closed_by_broker()
    assert "ValueError: negative count" in caplog.text
    assert (await world.connect().call(METADATA, ALL_TOPICS)).brokers


@simulated()
async def test_reading_stops_at_the_limit_of_unanswered_requests(world):
    client = world.connect()
    for _ in range(1_000):
        client.send(PIPELINED, Request(padding=bytes(1_000)))
    await world.sleep(5)
    assert len(Scripted.calls) == connection.MAX_UNANSWERED
    assert len(client.writer.unread_by_server) > 500_000

    Scripted.calls[0].respond(None)
    await world.sleep(0.1)
    assert len(Scripted.calls) == connection.MAX_UNANSWERED + 1


@simulated()
async def test_reading_stops_at_the_limit_of_bytes_in_flight(world):
    client = world.connect()
    client.send(PIPELINED, Request())
    await until(lambda: Scripted.calls)
    Scripted.calls[0].hold(world.broker.settings.max_connection_in_flight_bytes)
    client.send(PIPELINED, Request())
    await world.sleep(5)
    assert len(Scripted.calls) == 1

    Scripted.calls[0].respond(None)
    await world.sleep(0.1)
    assert len(Scripted.calls) == 2


@simulated(max_in_flight_bytes=str(16 * MIB))
async def test_half_received_requests_stay_within_the_budget_and_all_complete(world):
    budget, request = world.broker.budget, encode_request(PIPELINED, Request(padding=bytes(6 * MIB)))
    clients = [world.connect() for _ in range(8)]
    for each in clients:
        each.writer.write(request[:-1])
    await world.sleep(5)
    received_bytes = sum(len(request) - len(each.writer.unread_by_server) for each in clients)
    assert 16 * MIB <= budget.used_bytes <= 23 * MIB and received_bytes < 28 * MIB
    assert (await world.connect().call(METADATA, ALL_TOPICS)).brokers

    for each in clients:
        each.writer.write(request[-1:])
    for number in range(len(clients)):
        await world.sleep(2)
        assert budget.used_bytes <= 23 * MIB
        Scripted.calls[number].respond(None)
    assert budget.used_bytes == 0


@simulated()
async def test_a_large_request_is_charged_until_it_has_arrived_or_taken_too_long(world, caplog):
    caplog.set_level(logging.INFO)
    request = encode_request(BLOCKING, Request(wait_ms=600_000, padding=bytes(MIB // 2)))
    complete, trickling = world.connect(), world.connect()
    complete.writer.write(request)
    for start in range(0, 3 * connection.PIECE_BYTES, connection.PIECE_BYTES):
        trickling.writer.write(request[start : start + connection.PIECE_BYTES])
        await world.sleep(19)
        assert 0 < world.broker.budget.used_bytes < len(request)

    assert await seconds_until_closed(trickling) == pytest.approx(3, abs=0.1)
    assert "did not arrive within 60 s" in caplog.text
    assert world.broker.budget.used_bytes == 0 and Scripted.events == ["started"]


@simulated(kafka_max_connections="2")
async def test_connections_beyond_the_limit_are_closed_until_others_end(world, caplog):
    first, second = world.connect(), world.connect()
    assert all([(await each.call(METADATA, ALL_TOPICS)).brokers for each in (first, second)])
    assert await seconds_until_closed(world.connect()) + await seconds_until_closed(world.connect()) < 1
    assert caplog.text.count("has reached its limit of 2") == 1

    await first.close()
    await world.sleep(1)
    assert all([(await each.call(METADATA, ALL_TOPICS)).brokers for each in (second, world.connect())])


@simulated(kafka_max_connections="1", **SASL_PLAINTEXT)
async def test_unauthenticated_connections_do_not_use_up_the_limit(world):
    for _ in range(3):
        assert (await world.connect().call(API_VERSIONS, ApiVersionsRequest())).api_keys


@simulated()
async def test_an_idle_connection_is_closed_but_one_that_waits_for_a_response_is_not(world, monkeypatch):
    monkeypatch.setattr(connection, "IDLE_S", 10)
    silent, stalled, waiting = world.connect(), world.connect(), world.connect()
    stalled.writer.write(encode_request(METADATA, ALL_TOPICS)[:-1])
    sent = waiting.send(BLOCKING, Request(wait_ms=25_000))

    assert await seconds_until_closed(silent) == pytest.approx(10, abs=0.1)
    assert await seconds_until_closed(stalled) < 0.1
    await waiting.receive(sent)
    assert await seconds_until_closed(waiting) == pytest.approx(10, abs=0.1)


@simulated()
async def test_a_client_that_does_not_read_gets_no_more_responses_and_is_disconnected(world, monkeypatch):
    monkeypatch.setattr(byte_streams, "UNREAD_S", 10)
    client = world.connect()
    client.writer.set_reading(False)
    for _ in range(50):
        client.send(BLOCKING, Request(reply_bytes=MIB))
    await world.sleep(9)

    assert Scripted.events == ["started", "finished"]
    assert await seconds_until_closed(client) == pytest.approx(1, abs=0.1)


@simulated(**SASL_PLAINTEXT)
async def test_a_client_has_ten_seconds_and_64_kib_to_authenticate(world):
    slow, talkative = world.connect(), world.connect()
    await slow.call(API_VERSIONS, ApiVersionsRequest())
    for _ in range(3):
        talkative.send(API_VERSIONS, ApiVersionsRequest(client_software_name="x" * 30_000))

    assert await seconds_until_closed(talkative) < 1
    assert await seconds_until_closed(slow) == pytest.approx(10, abs=0.1)


def test_the_oldest_of_too_many_unauthenticated_connections_is_closed(monkeypatch):
    async def story(world):
        oldest = world.connect()
        await oldest.call(API_VERSIONS, ApiVersionsRequest())
        others = [world.connect() for _ in range(3)]
        assert await seconds_until_closed(oldest) < 1
        assert all([(await each.call(API_VERSIONS, ApiVersionsRequest())).api_keys for each in others])

    monkeypatch.setattr("streamkeep_broker.kafka.login.pending_limit", lambda: 3)
    run_kafka_world(story, broker_settings=SASL_PLAINTEXT)


@simulated()
async def test_an_open_listener_tells_a_sasl_client_that_it_has_no_mechanisms(world):
    client = world.connect()
    response = await begin_sasl(client, "PLAIN")

    assert (response.error_code, response.mechanisms) == (ErrorCode.ILLEGAL_SASL_STATE, [])
    assert await client.is_closed_by_broker()


# --- quotas ---


@simulated()
async def test_a_byte_quota_is_reported_and_delays_the_next_request_even_on_a_new_connection(world):
    await world.admin.set_quota(Quota(client_id="test", produce_bytes_per_s=10_000))
    await world.sleep(1)
    client = world.connect()
    sent = client.send(PIPELINED, Request(padding=bytes(100_000)))
    await until(lambda: Scripted.calls)
    Scripted.calls[0].respond(Response())
    throttle_s = (await client.receive(sent)).throttle_time_ms / 1_000

    for each in (client, world.connect(), world.connect(client_id="unlimited")):
        each.send(PIPELINED, Request())
    await world.sleep(throttle_s - 0.5)
    assert throttle_s > 5 and [each.info.client_id for each in Scripted.calls] == ["test", "unlimited"]
    await world.sleep(1)
    assert len(Scripted.calls) == 4


@simulated()
async def test_the_request_quota_slows_other_requests(world):
    await world.admin.set_quota(Quota(client_id="test", requests_per_s=5))
    await world.sleep(1)
    client = world.connect()
    for _ in range(50):
        client.send(BLOCKING, Request())

    assert await until(lambda: Scripted.events.count("finished") == 50) > 5


# --- life cycle ---


@simulated()
async def test_a_stopping_broker_answers_requests_in_progress_and_starts_no_more(world):
    idle, busy, stuck = world.connect(), world.connect(), world.connect()
    sent = busy.send(PIPELINED, Request())
    stuck.send(BLOCKING, Request(wait_ms=3_600_000))
    await until(lambda: Scripted.calls and Scripted.events)
    stopping = world.brokers[1].machine.spawn(world.broker.stop())

    await seconds_until_closed(idle)
    busy.send(PIPELINED, Request())
    await world.sleep(0.1)
    Scripted.calls[0].respond(Response(padding=b"done"))
    assert (await busy.receive(sent)).padding == b"done"
    assert await seconds_until_closed(busy) < 0.1
    await stopping
    assert len(Scripted.calls) == 1 and await stuck.is_closed_by_broker()


def test_a_broker_that_has_not_joined_the_cluster_yet_serves_nobody():
    async def story(world):
        world.brokers[1].kill()
        world.coordinators[1].kill()
        starting = asyncio.create_task(world.start_broker(1))
        await until(lambda: world.fabric.byte_listeners)
        early = world.connect()
        early.send(METADATA, ALL_TOPICS)
        assert await early.is_closed_by_broker()

        await world.start_coordinator(1)
        await starting
        assert (await world.connect().call(METADATA, ALL_TOPICS)).brokers

    run_kafka_world(story)


def test_metadata_leaves_out_a_fenced_broker():
    async def story(world):
        await world.admin.create_topic("orders", partitions=2, replication_factor=1)
        world.brokers[1].kill()
        await world.sleep(15)

        response = await world.connect(2).call(METADATA, ALL_TOPICS)

        assert [(each.node_id, each.host, each.rack) for each in response.brokers] == [
            (2, "broker-2", "rack-2")
        ]
        assert response.controller_id == 2
        assert {(p.leader_id, p.error_code, *p.offline_replicas) for p in response.topics[0].partitions} == {
            (-1, ErrorCode.LEADER_NOT_AVAILABLE, 1),
            (2, ErrorCode.NONE),
        }

    run_kafka_world(story, brokers=2)


def test_metadata_lists_the_fenced_brokers_if_there_is_no_other():
    def all_fenced(image, listener, *, with_fenced=False):
        return endpoints(image, listener) if with_fenced else {}

    async def story(world):
        await world.admin.create_topic("orders", partitions=1)
        await world.sleep(1)
        with patch("streamkeep_broker.kafka.handlers.metadata.endpoints", all_fenced):
            response = await world.connect().call(METADATA, ALL_TOPICS)

        assert ([each.node_id for each in response.brokers], response.controller_id) == ([1], -1)
        assert response.topics[0].partitions[0].error_code == ErrorCode.LEADER_NOT_AVAILABLE

    run_kafka_world(story)


# --- settings ---


@pytest.mark.parametrize(
    ("settings", "reason"),
    [
        ({"record_port": "5"}, "uses one port"),
        ({"authentication": "scram"}, "needs TLS, or sasl_plaintext=on"),
        ({"sasl_plaintext": "on"}, "needs authentication by scram or oidc"),
        ({"sasl_plaintext": "on", "authentication": "scram,certificate"}, "certificate needs TLS"),
        ({"sasl_plaintext": "on", "authentication": "scram"}, "scram needs broker_principals"),
        ({"sasl_plaintext": "on", "protocol": "streamkeep"}, "needs protocol=kafka"),
    ],
)
def test_contradictory_listener_settings_are_refused(settings, reason):
    own = {f"listeners.kafka.{name}": value for name, value in settings.items()}
    with pytest.raises(InvalidSettingError, match=reason):
        BrokerSettings.of({"id": "1", "data_dirs": "unused", **LISTENER, **own})


def test_a_coordinator_cannot_have_a_kafka_listener():
    with pytest.raises(InvalidSettingError, match="only brokers serve protocol=kafka"):
        CoordinatorSettings.of({"id": "1", "data_dir": "unused", **LISTENER})
