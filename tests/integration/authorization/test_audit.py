from pathlib import Path
from unittest.mock import patch

import pytest

from streamkeep import Acl, Admin
from streamkeep.errors import InvalidSettingError, TopicExistsError
from streamkeep_common import methods
from streamkeep_common.access.audit import (
    MAX_ANONYMOUS_HOSTS,
    MAX_TRAIL_SOURCES,
    REFUSALS_PER_S,
    TRAIL_EVENTS_PER_S,
    AuditLog,
)
from streamkeep_common.seams import CallInfo
from tests.integration.authorization.world import AUDIT_LOG, COORDINATOR, simulated
from tests.support.clock import ManualClock


@simulated()
async def test_administration_is_logged_with_its_rule_and_outcome_and_without_secrets(world):
    await world.allow("ann", "create topic *")
    with pytest.raises(TopicExistsError):
        await Admin(world.client_of("ann")).create_topic("orders")
    await world.admin.create_user("bob", "password")
    *_, topic, user = await world.audited(world.coordinators[1], "administration")
    assert [topic[each] for each in ("principal", "host", "rpc", "rule", "outcome")] == [
        "User:ann",
        "10.0.0.1",
        "CreateTopics",
        "allow User:ann create on topic '*'",
        "TOPIC_EXISTS",
    ]
    assert topic["request"]["topics"][0]["name"] == "orders"
    assert (user["rule"], user["outcome"]) == ("super user", "ok")
    assert user["request"] == {"user": "bob", "change": "create", "validate_only": False}


@simulated()
async def test_a_refusal_names_its_rule_and_a_flood_hides_nobody_else(world):
    await world.admin.add_acls([Acl("User:bob", "all", "topic", "secret", deny=True)])
    await world.call("ann", methods.DELETE_TOPICS, COORDINATOR, names=['x"\n{'] * 500)
    await world.call("bob", methods.DELETE_TOPICS, COORDINATOR, names=["secret"])
    *flood, last = await world.audited(world.coordinators[1], "authorization")
    assert [each["name"] for each in flood] == ['x"\n{'] * 20
    assert (last["allowed"], last["operation"], last["rule"]) == (
        False,
        "delete",
        "deny User:bob all on topic 'secret'",
    )
    (summary,) = await world.audited(world.coordinators[1], "suppressed")
    assert (summary["principal"], summary["count"]) == ("User:ann", 480)


@simulated()
async def test_the_file_can_be_rotated_and_a_failed_write_goes_to_the_log(world):
    host = world.coordinators[1]
    await world.sleep(1)
    host.disk.rename(AUDIT_LOG, Path("/audit.1"))
    with (
        patch("streamkeep_common.access.audit_file.AuditFile._append", side_effect=OSError("full")),
        patch("streamkeep_common.access.audit_file._logger") as logger,
    ):
        await world.allow("ann", "read topic orders")
    assert "AlterAcls" in str(logger.error.call_args)
    await world.admin.create_topic("more")
    assert [each["rpc"] for each in await world.audited(host, "administration")] == ["CreateTopics"]


@simulated()
async def test_a_server_does_not_start_with_settings_that_cannot_work(world):
    for wrong in ({"audit_log": "/missing/audit"}, {"broker_principals": "", "coordinator_principals": ""}):
        world.brokers[1].kill()
        with patch.dict(world.settings, wrong), pytest.raises(InvalidSettingError, match=min(wrong)):
            await world.start_broker(1)


@simulated()
async def test_deletions_by_topic_id_are_logged_with_the_name(world):
    await world.admin.delete_records({("orders", 0): 0})
    await world.admin.delete_topic("orders")
    for host in (world.brokers[1], world.coordinators[1]):
        assert (await world.audited(host, "administration"))[-1]["topics"] == ["orders"]


async def test_strangers_on_many_hosts_cannot_flood_the_log_or_hide_a_principal(caplog):
    log = AuditLog("broker 1", ManualClock(), lambda _kind: None)
    for number in range(1_000):
        log.refusal("authentication", CallInfo(f"[2001:db8::{number:x}]:1"), "", {"rule": "TLS failed"})
    log.refusal("authorization", CallInfo("10.0.0.1:1", principal="User:ann"), "", {"rule": "no rule"})
    await log.close()
    *strangers, ann, summary = (record.audit for record in caplog.records)
    assert len(strangers) == MAX_ANONYMOUS_HOSTS + REFUSALS_PER_S
    assert (ann["principal"], summary["host"], summary["count"]) == ("User:ann", "*", 1_000 - len(strangers))


async def reset_and_commit(world):
    await world.fill("orders")
    await world.admin.alter_group_offsets("g", {("orders", 0): 1}, validate_only=True)
    await world.admin.alter_group_offsets("g", {("orders", 0): 0})
    consumer = await world.consumer("admin", group="g")
    await consumer.subscribe("orders")
    await consumer.next_batches()
    await consumer.commit()
    return await world.audited(world.brokers[1], "offset-reset")


@simulated(audit_offset_resets="on", authorizer="off")
async def test_a_reset_is_audited_but_neither_a_dry_run_nor_a_consumers_commit(world):
    (event,) = await reset_and_commit(world)
    wanted = {"principal": "User:admin", "group": "g", "offsets": {"orders": {"0": 0}}, "outcome": "ok"}
    assert wanted.items() <= event.items()


@simulated()
async def test_resets_are_not_audited_by_default(world):
    assert await reset_and_commit(world) == []


async def test_a_flood_of_logins_is_bounded_and_counted_and_hides_no_refusal(caplog):
    caplog.set_level("INFO")
    log, ann = (
        AuditLog("broker 1", ManualClock(), lambda _kind: None),
        CallInfo("::1:1", principal="User:ann"),
    )
    for number in range(1_000):
        log.login(ann, "")
        log.login(CallInfo("::1:1", principal=f"User:{number}"), "")
    log.refusal("authorization", ann, "", {"rule": "no rule"})
    await log.close()
    *logins, refusal, own, others = (record.audit for record in caplog.records)
    assert (
        len(logins)
        == MAX_TRAIL_SOURCES - 1 + 2 * TRAIL_EVENTS_PER_S
        == 2_000 - own["count"] - others["count"]
    )
    assert (refusal["kind"], own["of"], others["principal"]) == ("authorization", "login", "*")
