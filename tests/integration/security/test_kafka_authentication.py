"""TLS, client certificates and SASL on Kafka listeners, with real clients and on the wire."""

import asyncio
import shutil
import subprocess
import urllib.request
from datetime import timedelta

import aiokafka.admin
import confluent_kafka.admin
import pytest

from streamkeep import Acl, Admin, Quota
from streamkeep_broker.kafka.wire.errors import ErrorCode
from streamkeep_broker.kafka.wire.handshake import API_VERSIONS, ApiVersionsRequest
from streamkeep_broker.kafka.wire.metadata import METADATA, MetadataRequest, MetadataRequestTopic
from streamkeep_common.security.scram import make_verifier
from tests.integration.security.provider import now_s
from tests.support.documents import blocks
from tests.support.kafka.java import needs_kafka_tools, run_tool
from tests.support.kafka.raw_client import RawClient
from tests.support.kafka.secured import begin_sasl, log_in, secured_cluster, send_sasl
from tests.support.waiting import DEADLINE_S, until

pytestmark = pytest.mark.process

PASSWORD = "correct, horse=ü"
WITH_PASSWORD = ["SCRAM-SHA-256", "SCRAM-SHA-512", "PLAIN"]
ALL_TOPICS = MetadataRequest(topics=None)


@pytest.fixture(scope="module")
def secured(tmp_path_factory):
    """Alice may see the topic `orders`, but not `secret`. So the topics that a client sees show who it is."""
    with secured_cluster(tmp_path_factory.mktemp("kafka")) as secured:
        secured.admin.add_acls([Acl("User:alice", "describe", "topic", "orders")])
        for user in ("alice", "bob"):
            secured.admin.create_user(user, PASSWORD)
        for topic in ("orders", "secret"):  # The broker knows the users once it leads these.
            secured.cluster.create_topic(topic, partitions=1)
        asyncio.run(until_accepted(secured, "PLAIN", "bob", PASSWORD))
        yield secured


async def until_accepted(secured, mechanism, user, password):
    """Wait until a change of the user has reached the broker."""
    async with asyncio.timeout(DEADLINE_S):
        while True:
            async with secured.connect() as client:
                try:
                    if not (await log_in(client, mechanism, user, password)).error_code:
                        return
                except ConnectionError:
                    continue  # The user changed during the login.


async def visible_topics(client):
    return [each.name for each in (await client.call(METADATA, ALL_TOPICS)).topics]


def librdkafka_settings(secured, mechanism, protocol="SASL_SSL", password=PASSWORD):
    return {
        "bootstrap.servers": secured.address if "SSL" in protocol else secured.plaintext_address,
        "security.protocol": protocol,
        "ssl.ca.location": str(secured.authority.ca_file),
        "sasl.mechanism": mechanism,
        "sasl.username": "alice",
        "sasl.password": password,
    }


def topics_by_confluent(settings):
    client = confluent_kafka.admin.AdminClient(settings)
    return list(client.list_topics(timeout=60).topics)


# --- real clients ---


@pytest.mark.parametrize("protocol", ["SASL_SSL", "SASL_PLAINTEXT"])
@pytest.mark.parametrize("mechanism", WITH_PASSWORD)
def test_confluent_kafka_logs_in_with_a_password(secured, mechanism, protocol):
    assert topics_by_confluent(librdkafka_settings(secured, mechanism, protocol)) == ["orders"]


def test_confluent_kafka_logs_in_with_a_certificate(secured):
    certificate, key = secured.authority.issue("alice")
    settings = librdkafka_settings(secured, "PLAIN", "SSL")
    settings |= {"ssl.certificate.location": str(certificate), "ssl.key.location": str(key)}

    assert topics_by_confluent(settings) == ["orders"]


def test_confluent_kafka_logs_in_with_a_token(secured):
    def token(_config):
        return secured.provider.token("alice"), now_s() + 600, "alice", {"traceId": "7"}

    assert topics_by_confluent(librdkafka_settings(secured, "OAUTHBEARER") | {"oauth_cb": token}) == [
        "orders"
    ]


def python_client_options(secured, mechanism):
    return {
        "bootstrap_servers": secured.address,
        "security_protocol": "SASL_SSL",
        "ssl_context": secured.tls(),
        "sasl_mechanism": mechanism,
        "sasl_plain_username": "alice",
        "sasl_plain_password": PASSWORD,
    }


@pytest.mark.parametrize("mechanism", WITH_PASSWORD)
async def test_aiokafka_logs_in_with_a_password(secured, mechanism):
    client = aiokafka.admin.AIOKafkaAdminClient(**python_client_options(secured, mechanism))
    await client.start()
    try:
        assert await client.list_topics() == ["orders"]
    finally:
        await client.close()


@pytest.mark.parametrize("mechanism", WITH_PASSWORD)
@pytest.mark.filterwarnings("ignore:(read|open)_text is deprecated")
def test_kafka_python_logs_in_with_a_password(secured, mechanism):
    import kafka  # The import causes that warning.

    client = kafka.KafkaAdminClient(**python_client_options(secured, mechanism))
    try:
        assert client.list_topics() == ["orders"]
    finally:
        client.close()


@pytest.mark.skipif(not shutil.which("kcat"), reason="kcat is not installed")
@pytest.mark.parametrize("mechanism", WITH_PASSWORD)
def test_kcat_logs_in_although_its_librdkafka_may_repeat_the_nonce(secured, mechanism):
    options = [f"-X{name}={value}" for name, value in librdkafka_settings(secured, mechanism).items()]
    listed = subprocess.run(["kcat", "-L", "-m", "60", *options], capture_output=True, text=True, check=False)

    assert '1 topics:\n  topic "orders"' in listed.stdout, listed.stderr


@needs_kafka_tools
def test_the_java_client_logs_in_with_the_guides_settings(secured, tmp_path):
    (block,) = (each for each in blocks("docs/guides/kafka-clients.md") if each.title == "client.properties")
    text = block.text.replace("ca.crt", str(secured.authority.ca_file)).replace('"secret"', f'"{PASSWORD}"')
    (properties := tmp_path / "client.properties").write_text(text, encoding="latin-1")

    listed = run_tool(
        "topics", "--bootstrap-server", secured.address, "--command-config", properties, "--list"
    )

    assert listed == "orders\n"


# --- refusals ---


@pytest.mark.parametrize("user", ["alice", "nobody"])
@pytest.mark.parametrize("mechanism", WITH_PASSWORD)
async def test_a_wrong_password_is_refused_even_with_a_valid_certificate(secured, mechanism, user):
    async with secured.connect("eve") as client:
        response = await log_in(client, mechanism, user, "hunter2")

        assert response.error_code == ErrorCode.SASL_AUTHENTICATION_FAILED
        assert f"wrong password, or no user '{user}'" in response.error_message
        client.send(METADATA, ALL_TOPICS)
        assert await client.is_closed_by_broker()


async def test_a_failed_login_is_audited_and_counted_without_its_password(secured):
    async with RawClient(secured.plaintext_address) as client:
        await log_in(client, "PLAIN", "mallory", "hunter2")

    await until(lambda: secured.audited(kind="authentication", user="mallory"))
    assert "hunter2" not in secured.audit_log.read_text()
    with await asyncio.to_thread(urllib.request.urlopen, f"http://{secured.metrics_address}/metrics") as page:
        assert b'authentication_failures_total{listener="plaintext",mechanism="scram"} 1.0' in page.read()


async def test_a_client_without_credentials_learns_only_the_versions(secured):
    for client in (secured.connect(), RawClient(secured.address), RawClient(secured.plaintext_address)):
        async with client:
            assert (await client.call(API_VERSIONS, ApiVersionsRequest())).api_keys
            client.send(METADATA, ALL_TOPICS)
            assert await client.is_closed_by_broker()


@pytest.mark.parametrize("mechanism", ["PLAIN", "OAUTHBEARER"])
async def test_right_credentials_are_refused_without_tls_unless_the_listener_allows_it(secured, mechanism):
    secret = PASSWORD if mechanism == "PLAIN" else secured.provider.token("alice")
    async with RawClient(secured.address) as client:
        assert "requires TLS" in (await log_in(client, mechanism, "alice", secret)).error_message


async def test_an_unknown_mechanism_is_answered_with_the_list(secured):
    async with secured.connect() as client:
        response = await begin_sasl(client, "GSSAPI")

        assert response.error_code == ErrorCode.UNSUPPORTED_SASL_MECHANISM
        assert response.mechanisms == [*WITH_PASSWORD, "OAUTHBEARER"]
        assert await client.is_closed_by_broker()


async def test_nobody_may_act_as_another_user(secured):
    token = secured.provider.token("alice")
    for mechanism, message in [
        ("PLAIN", f"admin\0alice\0{PASSWORD}"),
        ("SCRAM-SHA-256", "n,a=admin,n=alice,r=abc"),
        ("OAUTHBEARER", f"n,a=admin,\x01auth=Bearer {token}\x01\x01"),
    ]:
        async with secured.connect() as client:
            await begin_sasl(client, mechanism)
            assert "authorization id" in (await send_sasl(client, message)).error_message


@pytest.mark.parametrize("mechanism", [*WITH_PASSWORD, "OAUTHBEARER"])
@pytest.mark.parametrize("message", ["", "n,,", "\0alice", "x" * 5_000])
async def test_a_malformed_sasl_message_is_refused(secured, mechanism, message):
    async with secured.connect() as client:
        await begin_sasl(client, mechanism)
        assert "malformed" in (await send_sasl(client, message)).error_message


async def test_sasl_requests_out_of_order_end_the_connection(secured):
    async with secured.connect() as client:
        assert (await send_sasl(client, f"\0alice\0{PASSWORD}")).error_code == ErrorCode.ILLEGAL_SASL_STATE
    async with secured.connect("alice") as client:
        await begin_sasl(client, "PLAIN")
        client.send(METADATA, ALL_TOPICS)
        assert await client.is_closed_by_broker()
    async with secured.connect("alice") as client:
        await visible_topics(client)
        assert (await begin_sasl(client, "PLAIN")).error_code == ErrorCode.ILLEGAL_SASL_STATE


async def test_sasl_takes_precedence_over_a_certificate(secured):
    async with secured.connect("eve") as client:
        await log_in(client, "SCRAM-SHA-512", "alice", PASSWORD)
        assert await visible_topics(client) == ["orders"]


# --- lifetimes ---


async def test_reauthentication_keeps_a_connection_beyond_its_first_token(secured):
    async def log_in_briefly(client, lifetime_s):
        return await log_in(client, "OAUTHBEARER", "", secured.provider.token(lifetime_s=lifetime_s))

    for lifetime_s in (2, 4, 8, 16, 32):  # A busy machine may need longer for three logins.
        async with secured.connect() as renewing, secured.connect() as lapsing:
            try:
                first = await log_in_briefly(renewing, lifetime_s)
                second = await log_in_briefly(renewing, 600)
                if (await log_in_briefly(lapsing, lifetime_s)).error_code or second.error_code:
                    continue
            except ConnectionError:
                continue
            assert 0 < first.session_lifetime_ms <= lifetime_s * 1_000 < second.session_lifetime_ms
            assert await lapsing.is_closed_by_broker()
            assert await visible_topics(renewing) == ["orders"]
            return
    pytest.fail("no token lived long enough to be renewed")


async def test_reauthentication_keeps_the_principal_and_the_mechanism(secured):
    for mechanism, user, error in [
        ("PLAIN", "alice", ErrorCode.NONE),
        ("PLAIN", "bob", ErrorCode.SASL_AUTHENTICATION_FAILED),
        ("SCRAM-SHA-256", "alice", ErrorCode.ILLEGAL_SASL_STATE),
    ]:
        async with secured.connect() as client:
            assert (await log_in(client, "PLAIN", "alice", PASSWORD)).session_lifetime_ms == 0
            assert (await log_in(client, mechanism, user, PASSWORD)).error_code == error


async def test_a_new_password_closes_that_users_connections_and_no_others(secured):
    secured.admin.create_user("carol", PASSWORD)
    await until_accepted(secured, "PLAIN", "carol", PASSWORD)
    async with secured.connect() as plain, secured.connect() as scram, secured.connect() as other:
        await log_in(plain, "PLAIN", "carol", PASSWORD)
        await log_in(scram, "SCRAM-SHA-512", "carol", PASSWORD)
        await log_in(other, "PLAIN", "alice", PASSWORD)

        secured.admin.set_password("carol", "another password")

        assert await plain.is_closed_by_broker() and await scram.is_closed_by_broker()
        assert await visible_topics(other) == ["orders"]
    await until(lambda: secured.audited(principal="User:carol", kind="authentication"))


async def test_a_password_change_by_an_older_sdk_deletes_the_sha_512_verifier(secured, monkeypatch):
    secured.admin.create_user("dave", PASSWORD)
    monkeypatch.setattr(
        "streamkeep.admin.access.make_verifier",
        lambda password: make_verifier(password)._replace(sha512=None),
    )
    async with Admin(secured.cluster.bootstrap, tls=secured.cluster.tls) as older:
        await older.set_password("dave", "new password")
    await until_accepted(secured, "SCRAM-SHA-256", "dave", "new password")

    for password in (PASSWORD, "new password"):
        async with secured.connect() as client:
            assert (
                "must be set again" in (await log_in(client, "SCRAM-SHA-512", "dave", password)).error_message
            )


async def test_an_expired_certificate_is_refused(secured):
    with pytest.raises(OSError):
        async with secured.connect("alice", lifetime=timedelta(seconds=-1)) as client:
            await visible_topics(client)


# --- access and quotas ---


async def test_a_hidden_topic_looks_the_same_whether_or_not_it_exists_and_is_audited(secured):
    request = MetadataRequest(topics=[MetadataRequestTopic(name=name) for name in ("secret", "missing")])
    async with secured.connect("eve") as client:
        topics = (await client.call(METADATA, request)).topics

    assert [each.error_code for each in topics] == 2 * [ErrorCode.TOPIC_AUTHORIZATION_FAILED]
    await until(
        lambda: secured.audited(principal="User:eve", rpc="Metadata", name="secret", client_id="test")
    )


def test_a_user_produces_and_consumes_in_a_group_and_is_throttled_by_its_quota(secured):
    rules = [("write", "topic", "payments"), ("read", "topic", "payments"), ("read", "group", "billing")]
    secured.admin.create_user("frank", PASSWORD)
    secured.admin.add_acls([Acl("User:frank", *each) for each in rules])
    secured.admin.set_quota(Quota("User:frank", produce_bytes_per_s=100_000))
    secured.cluster.create_topic("payments", partitions=1)
    asyncio.run(until_accepted(secured, "PLAIN", "frank", PASSWORD))
    settings, throttles = librdkafka_settings(secured, "SCRAM-SHA-512") | {"sasl.username": "frank"}, []

    producer = confluent_kafka.Producer(
        settings | {"enable.idempotence": True, "throttle_cb": throttles.append}
    )
    producer.produce("payments", bytes(900_000))
    assert producer.flush(DEADLINE_S) == 0
    consumer = confluent_kafka.Consumer(settings | {"group.id": "billing", "auto.offset.reset": "earliest"})
    try:
        consumer.subscribe(["payments"])
        assert consumer.poll(DEADLINE_S).value() == bytes(900_000)
    finally:
        consumer.close()

    producer.poll(0)
    assert max(each.throttle_time for each in throttles) > 1
