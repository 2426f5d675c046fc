"""Users and quotas that Kafka's admin clients manage are the cluster's own, with its ACLs and audit log."""

import asyncio
import hashlib
import json

import pytest
from scramp import ScramClient

from streamkeep import Acl, Quota
from streamkeep_broker.kafka.wire import quotas, users
from streamkeep_broker.kafka.wire.errors import ErrorCode
from streamkeep_broker.kafka.wire.handshake import SASL_HANDSHAKE, SaslHandshakeRequest
from streamkeep_broker.kafka.wire.metadata import METADATA, MetadataRequest
from tests.support.kafka.secured import log_in, secured_cluster
from tests.support.waiting import DEADLINE_S, until

pytestmark = pytest.mark.process

SHA_256, SHA_512 = 1, 2
MECHANISMS = ("SCRAM-SHA-256", "SCRAM-SHA-512", "PLAIN")
SALT = b"sixteen bytes of salt"


@pytest.fixture(scope="module")
def secured(tmp_path_factory):
    with secured_cluster(tmp_path_factory.mktemp("kafka")) as secured:
        secured.admin.add_acls([Acl("User:operator", "alter", "cluster")])
        yield secured


@pytest.fixture
async def operator(secured):
    async with asyncio.timeout(DEADLINE_S), secured.connect("operator") as client:
        while await credentials(client, "nobody") != ErrorCode.RESOURCE_NOT_FOUND:  # until it has the ACL
            await asyncio.sleep(0.05)
        yield client


def upsertion(name, mechanism, password, iterations=4_096, salt=SALT):
    salted = hashlib.pbkdf2_hmac(
        {SHA_256: "sha256", SHA_512: "sha512"}[mechanism], password.encode(), salt, iterations
    )
    return users.ScramCredentialUpsertion(
        name=name, mechanism=mechanism, iterations=iterations, salt=salt, salted_password=salted
    )


async def alter(client, *upsertions, delete=None):
    deletions = [users.ScramCredentialDeletion(name=delete[0], mechanism=delete[1])] if delete else []
    request = users.AlterUserScramCredentialsRequest(upsertions=upsertions, deletions=deletions)
    return [
        each.error_code for each in (await client.call(users.ALTER_USER_SCRAM_CREDENTIALS, request)).results
    ]


async def credentials(client, name):
    request = users.DescribeUserScramCredentialsRequest(users=[users.UserName(name=name)])
    (result,) = (await client.call(users.DESCRIBE_USER_SCRAM_CREDENTIALS, request)).results
    return result.error_code or {each.mechanism: each.iterations for each in result.credential_infos}


async def accepted(secured, user, password):
    """Return the mechanisms with which the password logs in."""

    async def tries(mechanism):
        async with secured.connect() as client:
            return not (await log_in(client, mechanism, user, password)).error_code

    outcomes = await asyncio.gather(*map(tries, MECHANISMS))
    return [each for each, is_accepted in zip(MECHANISMS, outcomes, strict=True) if is_accepted]


async def test_each_mechanisms_credential_is_set_and_deleted_by_itself(secured, operator):
    assert await alter(operator, upsertion("carol", SHA_512, "first", 8_192)) == [0]
    assert await accepted(secured, "carol", "first") == ["SCRAM-SHA-512", "PLAIN"]
    assert await accepted(secured, "carol", "wrong") == []
    assert await alter(operator, upsertion("carol", SHA_256, "second")) == [0]
    assert await credentials(operator, "carol") == {SHA_256: 4_096, SHA_512: 8_192}
    assert await accepted(secured, "carol", "second") == ["SCRAM-SHA-256", "PLAIN"]

    assert await alter(operator, delete=("carol", SHA_256)) == [0]
    assert await alter(operator, delete=("carol", SHA_256)) == [ErrorCode.RESOURCE_NOT_FOUND]
    assert await accepted(secured, "carol", "second") == []
    assert "carol" in secured.admin.list_users()
    assert await alter(operator, delete=("carol", SHA_512)) == [0]
    assert "carol" not in secured.admin.list_users()


async def test_a_change_is_audited_as_the_clients_without_its_secret(secured, operator):
    await alter(operator, upsertion("dave", SHA_512, "password"))

    def events():
        lines = secured.coordinator_audit_log.read_text().split("\n")[:-1]
        return [json.loads(each) for each in lines if "dave" in each]

    await until(events, DEADLINE_S)
    (event,) = events()
    assert event["principal"] == "User:operator"
    assert event["request"] == {
        "user": "dave",
        "change": "set-password",
        "mechanism": "SCRAM-SHA-512",
        "validate_only": False,
    }


async def test_an_unacceptable_credential_or_a_super_users_is_refused(operator):
    codes = await alter(
        operator,
        upsertion("few", SHA_256, "p", iterations=100),
        upsertion("saltless", SHA_256, "p", salt=b""),
        upsertion("a b", SHA_256, "p"),
        *(upsertion("twice", each, "p") for each in (SHA_256, SHA_512)),
        upsertion("admin", SHA_512, "p"),
    )

    assert codes == [
        *[ErrorCode.UNACCEPTABLE_CREDENTIAL] * 3,
        ErrorCode.DUPLICATE_RESOURCE,
        ErrorCode.CLUSTER_AUTHORIZATION_FAILED,
    ]


async def test_scram_works_with_the_bare_tokens_of_handshake_0_and_a_wrong_password_does_not(
    secured, operator
):
    async def exchange(client, text):
        client.writer.write(len(text).to_bytes(4) + text.encode())
        return (await client.receive_bytes()).decode()

    async def is_served(password):
        async with secured.connect() as client:
            scram = ScramClient(["SCRAM-SHA-256"], "erin", password)
            await client.call(SASL_HANDSHAKE, SaslHandshakeRequest(mechanism="SCRAM-SHA-256"), 0)
            scram.set_server_first(await exchange(client, scram.get_client_first()))
            scram.set_server_final(await exchange(client, scram.get_client_final()))
            return bool((await client.call(METADATA, MetadataRequest(topics=[]))).brokers)

    await alter(operator, upsertion("erin", SHA_256, "right"))
    assert await is_served("right")
    with pytest.raises(ConnectionError):
        await is_served("wrong")


async def set_quota(client, entity, validate_only=False, **limits):
    change = quotas.QuotaAlteration(
        entity=[quotas.QuotaEntity(entity_type=kind, entity_name=name) for kind, name in entity.items()],
        ops=[quotas.QuotaOperation(key=key, value=it or 0, remove=it is None) for key, it in limits.items()],
    )
    request = quotas.AlterClientQuotasRequest(entries=[change], validate_only=validate_only)
    return (await client.call(quotas.ALTER_CLIENT_QUOTAS, request)).entries[0].error_code


async def find_quotas(client, match_type, match=None, strict=False):
    component = quotas.QuotaComponent(entity_type="user", match_type=match_type, match=match)
    request = quotas.DescribeClientQuotasRequest(components=[component], strict=strict)
    entries = (await client.call(quotas.DESCRIBE_CLIENT_QUOTAS, request)).entries
    return [
        ([it.entity_name for it in each.entity], {it.key: it.value for it in each.values}) for each in entries
    ]


async def test_quotas_are_the_native_ones_and_one_that_would_not_be_enforced_is_refused(secured, operator):
    assert not await set_quota(operator, {"user": "bob"}, producer_byte_rate=1_000, consumer_byte_rate=2_000)
    assert not await set_quota(operator, {"user": "bob"}, consumer_byte_rate=None, request_percentage=None)
    assert not await set_quota(operator, {"user": None, "client-id": "etl"}, consumer_byte_rate=5_000)
    assert not await set_quota(operator, {"user": "dry"}, validate_only=True, consumer_byte_rate=1)
    for limits in ({"request_percentage": 50}, {"producer_byte_rate": 0}, {"producer_byte_rate": 1.5}):
        assert await set_quota(operator, {"user": "bob"}, **limits) == ErrorCode.INVALID_REQUEST
    for entity in ({}, {"ip": "10.0.0.1"}, {"user": "*"}):
        assert await set_quota(operator, entity, producer_byte_rate=1) == ErrorCode.INVALID_REQUEST

    assert secured.admin.list_quotas() == [
        Quota("User:*", "etl", fetch_bytes_per_s=5_000),
        Quota("User:bob", produce_bytes_per_s=1_000),
    ]
    default, bob = ([None, "etl"], {"consumer_byte_rate": 5_000}), (["bob"], {"producer_byte_rate": 1_000})
    assert await find_quotas(operator, quotas.MATCH_ANY) == [default, bob]
    assert await find_quotas(operator, quotas.MATCH_ANY, strict=True) == [bob]
    assert await find_quotas(operator, quotas.MATCH_DEFAULT) == [default]
    assert await find_quotas(operator, quotas.MATCH_EXACT, "bob") == [bob]
