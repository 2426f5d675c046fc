"""Connections that work are not given up because new ones fail, and a verdict says why those do."""

import asyncio
from itertools import permutations

import pytest

from streamctl.cluster import Cluster
from streamctl.reports.health import check_health
from streamctl.reports.problems import faults
from streamkeep_broker.vitals import probe, vital_signs
from streamkeep_common.seams.failures import NO_LOOKUP
from streamkeep_common.seams.names import NO_NAMES
from tests.simulator.network.filters import RECORDS, Filter
from tests.simulator.seed_run import until
from tests.simulator.sickness import PROMISED_S
from tests.simulator.ward import run_ward

ERRORS = {
    "name does not resolve": NO_LOOKUP,
    "certificate": "the certificate has expired",
    "refused": "Connection refused",
    "silent": None,
}
RENEW_PROBES = 12


@pytest.fixture(autouse=True)
def _renew_sooner(monkeypatch):
    monkeypatch.setattr(probe, "RENEW_PROBES", RENEW_PROBES)


def fail_connects(ward, cause, to="", by=""):
    """From the servers whose names contain `by` to those whose names contain `to`."""
    names = [each.name for each in (*ward.coordinators.values(), *ward.brokers.values())]
    for pair in (each for each in permutations(names, 2) if by in each[0] and to in each[1]):
        if ERRORS[cause]:
            ward.fabric.connect_errors[pair] = ERRORS[cause]
        else:
            ward.fabric.add_filter(Filter(*pair, opened_after=ward.now()))


@pytest.mark.parametrize("cause", ERRORS)
def test_nothing_changes_while_no_server_can_connect_even_if_one_notices_first(cause):
    async def story(ward):
        await ward.use("writes")
        await asyncio.sleep(RENEW_PROBES - 4)
        for other in ("broker-1", "broker-2"):  # so that these are renewed long after the third pair
            ward.fabric.break_connections("broker-3", other)
        await asyncio.sleep(1.5)
        began, term = ward.now(), (await ward.admin.describe_quorum()).term
        fail_connects(ward, cause)
        await asyncio.sleep(RENEW_PROBES + PROMISED_S)
        assert all(each.waiting_ms > 9_000 for each in ward.broker(3).vitals.links())
        ward.fabric.heal()
        await asyncio.sleep(7)
        assert not ward.verdicts and not ward.pauses(began)
        assert (await ward.admin.describe_quorum()).term == term and not await ward.admin.list_doubts()

    run_ward(story)


@pytest.mark.parametrize("cause", ERRORS)
@pytest.mark.parametrize("has_sound_standby", [True, False])
def test_a_coordinator_that_takes_no_connections_hands_over_only_to_one_that_does(cause, has_sound_standby):
    async def story(ward):
        await ward.use("writes")
        began, active = ward.now(), await ward.active()
        sound = active % 3 + 1 if has_sound_standby else None
        for number in ward.coordinators.keys() - {sound}:
            fail_connects(ward, cause, to=f"coordinator-{number}")
        await asyncio.sleep(RENEW_PROBES + PROMISED_S + 5)
        assert await ward.active() == (sound if sound and ERRORS[cause] != NO_LOOKUP else active)
        assert not ward.verdicts and not ward.pauses(began)

    run_ward(story)


@pytest.mark.parametrize("replicas", [1, 3])
def test_a_hand_over_never_cuts_off_a_broker_that_a_partition_needs(replicas):
    async def story(ward):
        await ward.admin.create_topic("other", partitions=3, replication_factor=3)
        await ward.use("writes", replicas=replicas)
        began, active = ward.now(), await ward.active()
        fail_connects(ward, "certificate", to=f"-{active}")
        fail_connects(ward, "certificate", by=f"broker-{active}")
        await asyncio.sleep(RENEW_PROBES + 2 * PROMISED_S)
        assert list(ward.aside) == [active] and not ward.pauses(began)
        assert (await ward.active() != active) == (replicas == 3)

    run_ward(story)


def test_kafkas_clients_stay_without_coordinators_while_no_server_can_connect():
    async def story(ward):
        await ward.use("kafka")
        began = ward.now()
        fail_connects(ward, "name does not resolve")
        ward.coordinators[1].machine.process.pause()
        await asyncio.sleep(RENEW_PROBES + 6)
        assert not ward.pauses(began)

    run_ward(story, coordinators=1)


@pytest.mark.parametrize("cause", ERRORS)
def test_a_verdict_names_its_cause_and_a_name_alone_gives_none(cause):
    async def story(ward):
        await ward.use("writes")
        fail_connects(ward, cause, to="broker-1")
        await asyncio.sleep(RENEW_PROBES + PROMISED_S)
        if ERRORS[cause] == NO_LOOKUP:
            assert not ward.verdicts
            ward.fabric.break_connections("broker-1", "broker-2", port=RECORDS)
            await until(lambda: ward.aside, PROMISED_S, "the failure of replication gives a verdict")
        assert list(ward.aside) == [1] and cause in ward.aside[1].reason

    run_ward(story, coordinators=1)


@pytest.mark.parametrize(
    ("fault", "text"),
    [
        (
            (NO_NAMES, "unresolved", lambda _: ["broker-2"]),
            "names do not resolve for 3 brokers, such as broker-2",
        ),
        ((vital_signs, "lacks_descriptors", lambda: True), "broker 2 is out of file descriptors"),
    ],
)
def test_health_has_a_notice_for_as_long_as_the_fault_lasts(fault, text, monkeypatch):
    async def story(ward):
        operator = Cluster(ward.admin._client, ward.admin, warn=pytest.fail)
        monkeypatch.setattr(*fault)
        await asyncio.sleep(2)
        found = await check_health(operator)
        assert any(text in each.problem for each in found) and not faults(found)
        monkeypatch.undo()
        await asyncio.sleep(vital_signs.SHORTAGE_S + 2)
        assert not await check_health(operator)

    run_ward(story, coordinators=1)
