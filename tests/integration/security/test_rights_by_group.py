"""A token's groups count on both protocols of real servers, and the audit trail names their callers."""

import asyncio
import re
from contextlib import suppress
from dataclasses import replace

import pytest

from streamkeep import Acl, Admin, Client, Consumer, Password, Producer, Tls, Token
from streamkeep.errors import AuthorizationFailedError
from streamkeep_broker.kafka.wire.consumer_groups import (
    CONSUMER_GROUP_HEARTBEAT,
    ConsumerGroupHeartbeatRequest,
)
from streamkeep_broker.kafka.wire.errors import ErrorCode
from streamkeep_common.security import renewal, token_source
from tests.integration.security.test_kafka_access import APIS, error_codes
from tests.support.kafka.secured import log_in, secured_cluster
from tests.support.waiting import DEADLINE_S, until

pytestmark = pytest.mark.process

MANY = [f"{each:036}" for each in range(200)]


@pytest.fixture(scope="module")
def secured(tmp_path_factory):
    settings = {"oidc_groups_claim": "groups", "audit_logins": "on", "audit_offset_resets": "on"}
    with secured_cluster(tmp_path_factory.mktemp("groups"), **settings) as secured:
        secured.admin.create_user("bob", "password")
        secured.admin.add_acls(
            [
                Acl("Group:staff", "read", "group", "*"),
                Acl("Group:staff", "describe", "topic", "*"),
                Acl("Group:staff", "all", "topic", "news"),
                Acl("Group:Büro 1", "all", "topic", "pay", prefix=True),
                Acl("Group:guests", "all", "topic", "pay", prefix=True, deny=True),
            ]
        )
        secured.ids = {it: secured.admin.create_topic(it, partitions=1).topic_id for it in ("news", "pay")}
        secured.admin.alter_group_offsets("first", {("news", 0): 0}).values_or_raise()
        yield secured


def client_of(secured, credentials):
    return Client(
        secured.cluster.bootstrap, tls=Tls(ca_file=secured.authority.ca_file), credentials=credentials
    )


async def test_open_streams_follow_the_groups_of_a_renewed_token(secured, monkeypatch):
    for module in (renewal, token_source):
        monkeypatch.setattr(module, "renewal_wait_s", lambda _remaining_s: 0.2)
    more = token = secured.provider.token(groups=[*MANY, "staff", "Büro 1"])
    async with (
        asyncio.timeout(DEADLINE_S),
        client_of(secured, Token(lambda: token)) as client,
        Producer(client) as producer,
        Consumer(client) as reader,
        Consumer(client, group="pattern") as member,
    ):

        async def assigned(*names):
            while True:
                members = (
                    (await Admin(client).describe_groups(["pattern"])).values_or_raise()["pattern"].members
                )
                if {topic.topic for each in members for topic in each.target} == {*names}:
                    return
                await asyncio.sleep(0.05)

        assert "Group:Büro 1" in (await Admin(client).who_am_i()).groups
        await (await producer.send("pay", b"allowed"))
        await reader.assign({("pay", 0): 0})
        assert await reader.next_batches()
        await member.subscribe(re.compile("news|pay"))
        await assigned("news", "pay")

        token = secured.provider.token(groups=["staff"], lifetime_s=300)  # It even expires earlier.
        with pytest.raises(AuthorizationFailedError):
            await reader.next_batches()
        with suppress(AuthorizationFailedError):  # The producer's connection renews on a timer of its own.
            while True:
                await (await producer.send("pay", b"under the old token"))
        with pytest.raises(AuthorizationFailedError):
            await (await producer.send("pay", b"refused"))
        await (await producer.send("news", b"still allowed"))
        await assigned("news")
        token = more
        await assigned("news", "pay")


async def test_a_forwarded_request_carries_all_groups_and_deny_wins(secured):
    api, long_names = APIS["CreateTopics"], [each * 3 for each in MANY]
    async with secured.connect() as client:
        for groups, code in (
            ([*long_names, "Büro 1"], ErrorCode.NONE),
            (["Büro 1", "guests"], ErrorCode.TOPIC_AUTHORIZATION_FAILED),
            ([], ErrorCode.TOPIC_AUTHORIZATION_FAILED),
        ):
            assert not (
                await log_in(client, "OAUTHBEARER", "", secured.provider.token(groups=groups))
            ).error_code
            assert await error_codes(client, api, api.max_version, "pay-new") == {code}


async def test_a_kafka_members_pattern_follows_its_reauthentication(secured):
    request = ConsumerGroupHeartbeatRequest(
        group_id="kafka",
        member_id="m",
        member_epoch=0,
        rebalance_timeout_ms=60_000,
        subscribed_topic_regex="news|pay",
        topic_partitions=[],
    )
    async with asyncio.timeout(DEADLINE_S), secured.connect() as client:
        for groups, names in ((["staff", "Büro 1"], ["news", "pay"]), (["staff"], ["news"])):
            await log_in(client, "OAUTHBEARER", "", secured.provider.token(groups=groups))
            while {each.topic_id for each in request.topic_partitions} != {secured.ids[it] for it in names}:
                response = await client.call(CONSUMER_GROUP_HEARTBEAT, request)
                assert response.error_code in (0, ErrorCode.COORDINATOR_LOAD_IN_PROGRESS)
                owned = (response.assignment or request).topic_partitions
                request = replace(request, member_epoch=response.member_epoch, topic_partitions=owned)


async def test_logins_are_audited_once_and_a_kafka_reset_too(secured):
    async with client_of(secured, Password("bob", "password")) as client:
        for _ in range(5):
            await Admin(client).describe_log_dirs(1)
    token, api = secured.provider.token("eve", groups=["staff"]), APIS["OffsetCommit"]
    async with secured.connect() as client:
        await log_in(client, "OAUTHBEARER", "", token)
        assert await error_codes(client, api, api.max_version, "news", "reset", committed_offset=0) == {0}
    await until(lambda: secured.audited(kind="offset-reset", group="reset", outcome="ok"), DEADLINE_S)

    login, *_, reset = secured.audited(principal="User:eve")
    assert (login["kind"], login["groups"], reset["offsets"]) == (
        "login",
        ["Group:staff"],
        {"news": {"0": 0}},
    )
    assert [each["rpc"] for each in secured.audited(kind="login", principal="User:bob")] == ["Login"]
    assert token not in secured.audit_log.read_text()
