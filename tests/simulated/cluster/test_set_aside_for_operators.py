"""Operators are told which machine is sick and why, can step in, and can go on with their procedures."""

import asyncio
from unittest.mock import patch

import pytest

from streamctl.cluster import Cluster
from streamctl.commands.partition.moves import until_moved
from streamctl.commands.rebalance.proposal import propose
from streamctl.commands.recovering import until_healthy
from streamctl.errors import CommandError
from streamctl.reports.health import check_health
from streamctl.reports.problems import faults, passing
from streamctl.reports.set_aside import mark_fields
from streamkeep import Producer
from streamkeep.errors import (
    AuthenticationFailedError,
    InvalidRequestError,
    NotEnoughReplicasError,
    UnknownBrokerError,
)
from streamkeep_broker.kafka.endpoints import controller_id, endpoints, offered_endpoints
from streamkeep_proto.v1.metadata_pb2 import SLOW_DISK
from tests.simulator.seed_run import until
from tests.simulator.sickness import PROMISED_S, SICKNESSES
from tests.simulator.ward import PAUSE_S, TOPIC, run_ward


def operator(ward, warnings=None):
    return Cluster(ward.admin._client, ward.admin, warn=([] if warnings is None else warnings).append)


async def set_aside(ward, fault, machine=2, **use):
    await ward.use("writes", **use)
    SICKNESSES[fault](ward.illness(machine))
    await until(lambda: machine in ward.aside, 30, "the broker is set aside")
    await asyncio.sleep(5)


def test_a_slow_disk_is_named_and_does_not_hold_up_a_rolling_restart():
    async def story(ward):
        await set_aside(ward, "slow disk")
        first, *partitions = faults(await check_health(operator(ward)))
        assert (first.kind, first.name) == ("broker", "2")
        assert (
            "set aside: broker 2 has a slow disk" in first.problem and "machine, broker-2," in first.problem
        )
        assert {each.problem for each in partitions} == {"under-replicated; set aside: broker 2"}
        for number in (1, 2, 3):
            await ward.stop_broker(number)
            await ward.start_broker(number)
            assert not passing(await until_healthy(operator(ward), timeout_s=120))
        assert list(ward.aside) == [2]

    run_ward(story)


def test_a_rolling_restart_waits_for_a_broker_that_cannot_catch_up_and_says_why():
    async def story(ward):
        await set_aside(ward, "firewall outbound")
        warnings = []
        found = passing(await until_healthy(operator(ward, warnings), timeout_s=15))
        assert found and all(each.problem.endswith("broker 2, which has not caught up") for each in found)
        assert "waiting for broker 2, which is set aside (broker 2 cannot reach broker 1" in warnings[0]
        assert b'peer_silence_seconds{peer="broker 1",route="record"} 0.0' not in ward.metrics[2].render()
        assert b'peer_silence_seconds{peer="broker 1",route="record"}' in ward.metrics[2].render()

    run_ward(story)


def test_an_operator_takes_a_broker_back_and_switches_verdicts_off_and_on():
    async def story(ward):
        await set_aside(ward, "slow disk")
        admin = ward.admin
        with pytest.raises(UnknownBrokerError):
            await admin.alter_set_aside(take_back=[9])
        assert (await admin.alter_set_aside(take_back=[1, 2], validate_only=True)).taken_back == [2]
        assert ward.aside
        assert (await admin.alter_set_aside(take_back=[2])).taken_back == [2]
        assert not ward.aside
        await until(lambda: ward.aside, 30, "the machine is still sick")

        assert (await admin.alter_set_aside(enabled=False)).taken_back == [2]
        await asyncio.sleep(20)
        assert not ward.aside
        assert any("cluster set-aside on" in each.problem for each in await check_health(operator(ward)))
        assert not (await admin.alter_set_aside(enabled=True)).disabled
        await until(lambda: ward.aside, 30, "verdicts are on again")

    run_ward(story)


def test_trouble_without_a_verdict_is_a_notice_whichever_coordinator_is_asked_first():
    async def story(ward):
        await ward.use("writes")
        for machine in (1, 2, 3):
            SICKNESSES["slow disk"](ward.illness(machine))
        await asyncio.sleep(20)
        for number in (1, 2, 3):
            ward.admin._client.coordinators._addresses.served(f"coordinator-{number}:7101", as_active=False)
            found = [each for each in await check_health(operator(ward)) if each.kind == "disk"]
            assert sorted(each.name for each in found) == ["1", "2", "3"]
            assert all(each.is_notice and "slow disk" in each.problem for each in found)

    run_ward(story)


def test_a_fenced_broker_that_is_running_is_told_from_one_that_is_down():
    async def story(ward):
        async def causes():
            return [each.problem for each in await check_health(operator(ward)) if each.kind == "link"]

        SICKNESSES["cut off"](ward.illness(2))
        await asyncio.sleep(10)
        (cause,) = await causes()
        assert "running on broker-2" in cause and "cannot reach the coordinators" in cause
        expired = AuthenticationFailedError("its certificate has expired")
        with patch.object(ward.admin, "describe_log_dirs", side_effect=expired):
            assert await causes() == [
                "broker 2 is fenced, but running on broker-2: its certificate has expired"
            ]
        ward.brokers[2].kill()
        assert await causes() == []

    run_ward(story)


def test_a_refused_write_does_not_advise_restarts_while_every_broker_is_up():
    async def story(ward):
        await ward.use("writes")
        await ward.admin.alter_set_aside(enabled=False)
        SICKNESSES["firewall"](ward.illness(2))
        led = next(each.partition for each in ward.partitions() if each.leader == 2)
        await until(lambda: ward.partitions()[led].isr == (2,), 30, "the leader is alone")
        async with Producer(ward.client(), delivery_timeout_ms=2_000) as producer:
            with pytest.raises(
                NotEnoughReplicasError, match=r"Its brokers are up.*cluster health"
            ) as refusal:
                await producer.send_and_wait(TOPIC, b"x", partition=led)
        assert "Restart" not in str(refusal.value)

    run_ward(story)


def test_plans_avoid_the_broker_and_a_move_to_it_says_what_it_awaits():
    async def story(ward):
        await ward.admin.create_topic("crowded", partitions=8, replication_factor=1)
        await ward.admin.reassign_partitions({("crowded", each): [1] for each in range(8)})
        await ward.admin.wait_until_moved()
        async with Producer(ward.client()) as producer:
            await producer.send_and_wait("crowded", b"x", partition=0)
        await set_aside(ward, "firewall outbound")
        rebalance, drain = await propose(operator(ward)), await propose(operator(ward), draining=1)
        for proposal in (rebalance, drain):
            assert {broker for move in proposal.moves for broker in move.copies} == {3}
            assert any("Set aside, and so avoided: broker 2" in each for each in proposal.warnings())

        await ward.admin.reassign_partitions({("crowded", 0): [2]})
        with pytest.raises(CommandError, match=r"crowded-0 is waiting for broker 2, which is set aside \("):
            await until_moved(operator(ward), [("crowded", 0)], stall_timeout_s=10)

    run_ward(story)


def test_a_broker_that_only_clients_cannot_reach_is_set_aside_by_hand_until_it_is_taken_back():
    async def story(ward):
        await ward.use("writes", "group", "queue", "transactions", hosts_on=2)
        ward.fabric.cut_both("client", "broker-2")
        began = ward.now()
        await asyncio.sleep(PAUSE_S + 1)
        assert ward.pauses(began) and not ward.aside
        answer, began = await ward.admin.alter_set_aside(set_aside=[2]), ward.now()
        assert (answer.set_aside, answer.still_led) == ([2], 0)
        await asyncio.sleep(PROMISED_S + 1)
        assert max(ward.pauses(began).values()) < PROMISED_S
        ward.fabric.heal()
        ward.coordinators[await ward.active()].kill()
        await ward.stop_broker(2)
        await ward.start_broker(2)
        await asyncio.sleep(2)
        problems = [each.problem for each in await check_health(operator(ward))]
        assert "set aside by hand, until `streamctl broker take-back 2`" in problems
        marked = (await ward.admin.describe_cluster()).brokers[1]
        assert mark_fields(marked)["cause"] == "manual"
        assert marked.set_aside.cause <= SLOW_DISK, "streamctl 0.5.0 fails on any later cause"
        await ward.admin.alter_set_aside(take_back=[2])
        await until(ward.is_in_sync, 10, "it rejoins")

    run_ward(story)


@pytest.mark.parametrize("has_only_replica", [False, True])
def test_no_request_waits_for_a_broker_that_is_set_aside(has_only_replica):
    async def story(ward):
        await ward.use("writes", "group", hosts_on=1)
        await ward.admin.create_topic("old", partitions=3, replication_factor=3)
        if has_only_replica:
            await ward.admin.create_topic("lone", partitions=3, replication_factor=1)
        ward.fabric.cut_both("client", "broker-1")
        await ward.admin.alter_set_aside(set_aside=[1])
        await asyncio.sleep(PROMISED_S)
        assert len(await ward.admin.list_groups()) == 1
        assert not await ward.admin.list_transactions()
        await ward.admin.delete_topic("old")
        await ward.admin.wait_until_deleted("old")
        offered = offered_endpoints(ward.image, endpoints(ward.image, "kafka"))
        assert (1 in offered, controller_id(ward.image, offered)) == (has_only_replica, 2)
        ward.fabric.heal()

    run_ward(story)


def test_setting_aside_by_hand_keeps_the_rules_of_a_verdict():
    async def story(ward):
        alter = ward.admin.alter_set_aside

        async def refused(error, text, **request):
            before = ward.aside
            with pytest.raises(error, match=text):
                await alter(**request)
            assert ward.aside == before

        await ward.use()
        await ward.admin.create_topic("single", partitions=6, replication_factor=1)
        await refused(UnknownBrokerError, "no broker 9", set_aside=[1, 9])
        await refused(InvalidRequestError, "switched off", set_aside=[1], enabled=False)
        await refused(InvalidRequestError, "both", set_aside=[1], take_back=[1001])
        planned = await alter(set_aside=[1], validate_only=True)
        assert (planned.set_aside, planned.still_led) == ([1, 1001], 2) and not ward.aside
        assert await alter(set_aside=[1]) == await alter(set_aside=[1001]) == planned
        await refused(InvalidRequestError, "1 in service and 2 aside", set_aside=[2])
        for number in (2, 1002):
            await ward.stop_broker(number)
            assert all(len(each.isr) == 2 for each in ward.partitions()), "it stands in"
        await alter(take_back=[1])
        await refused(InvalidRequestError, "1 in service and 1 aside", set_aside=[1])

    run_ward(story, shards=2, coordinators=1)
