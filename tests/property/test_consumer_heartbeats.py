"""KIP-848 clients share a group with SDK members while heartbeats are lost and repeated, and hosts change.

No partition ever has two owners, and every client's commits are accepted for exactly as long as it owns the
partition. Once the faults stop, the group becomes stable and balanced without removing any member.
"""

import asyncio
import os
from contextlib import suppress
from dataclasses import replace
from itertools import count

import pytest

from streamkeep_broker.groups.classic.requests import Identity
from streamkeep_broker.groups.heartbeats.members import Heartbeat
from streamkeep_broker.groups.heartbeats.reconciliation import Reconciliation
from streamkeep_common.errors import NotEnoughReplicasError, StreamkeepError
from streamkeep_proto.v1.groups_pb2 import PartitionOffset, TopicOffsets
from tests.simulator.clock import SimClock
from tests.simulator.simulation import run_simulation
from tests.support.group_world import GROUP, GroupWorld

SEEDS = range(int(os.environ.get("SEEDS", "12")))
STEPS = 250
TOPICS = ["orders", "returns"]


class KafkaClient:
    """Follows the protocol as Kafka's Java consumer does, one step at a time.

    It reports its partitions only after it has applied an assignment, or after a failed heartbeat. It starts
    reading new partitions before it reports them, and stops reading revoked ones just before.
    """

    def __init__(self, member_id, instance_id):
        self.member_id, self.instance_id = member_id, instance_id
        self.epoch, self.topics = 0, TOPICS
        self.applied, self.applying, self.target = frozenset(), None, frozenset()
        self.sends_all = True
        self.must_acknowledge = False

    @property
    def owned(self):
        return self.applied | (self.applying or frozenset())

    def work(self):
        """Start or finish applying an assignment."""
        if self.applying is not None:
            self.applied, self.applying, self.must_acknowledge = self.applying, None, True
        elif self.target != self.applied and not self.must_acknowledge:
            self.applying = self.target

    def request(self):
        request = Heartbeat(
            group=GROUP,
            member_id=self.member_id,
            epoch=self.epoch,
            instance_id=self.instance_id,
            topics=self.topics,
            owned=self.applied if self.sends_all or self.must_acknowledge else None,
            rebalance_timeout_ms=300_000,
            session_timeout_ms=300_000,
        )
        self.sends_all, self.must_acknowledge = True, False
        return request

    def receive(self, result):
        assert result.epoch >= max(self.epoch, 1)
        self.epoch, self.sends_all = result.epoch, False
        if result.assignment is not None:
            self.target = result.assignment


class Scenario:
    def __init__(self, rng):
        self.rng, self.world, self.numbers = rng, GroupWorld(SimClock()), count()
        self.clients, self.natives = [], []
        self.waiting = {}
        """The heartbeat in progress of each client."""
        self.copies = []
        """The requests that may arrive at the current host again."""
        self.is_calm = False
        self.tasks = asyncio.TaskGroup()
        for topic in TOPICS:
            self.world.set_topic(topic, 3)

    # --- Kafka's clients ---

    def add_client(self):
        if len(self.clients) < 4:
            number = next(self.numbers)
            self.clients.append(KafkaClient(f"kafka-{number}", self.rng.choice(["", f"static-{number}"])))

    def heartbeat(self, client):
        if client not in self.waiting:
            self.waiting[client] = self.tasks.create_task(self._heartbeat(client, client.request()))

    async def _heartbeat(self, client, request):
        fate = "" if self.is_calm else self.rng.choice(["", "", "", "no request", "no response"])
        try:
            if fate != "no request":
                self.copies.append(request)
                result = await self._send(request)
                if fate != "no response":
                    client.receive(result)
        except StreamkeepError as error:
            assert error.retriable, f"{client.member_id} was fenced: {error}"
        finally:
            del self.waiting[client]

    async def _send(self, request):
        return await self.world.host.find(GROUP).heartbeats.heartbeat(request)

    async def _send_and_forget(self, request):
        with suppress(StreamkeepError):
            await self._send(request)

    def repeat(self):
        live = [each for each in self.copies if each.member_id in {it.member_id for it in self.clients}]
        if live:
            self.tasks.create_task(self._send_and_forget(self.rng.choice(live[-12:])))

    async def restart_or_close(self, client):
        """Close a client that has joined. A static one is followed by a successor."""
        if client in self.waiting or not client.epoch:
            return
        self.clients.remove(client)
        self.world.log.is_held = False
        self.world.log.store()
        await self.world.host.tick()
        await self._send(replace(client.request(), epoch=-2 if client.instance_id else -1))
        if client.instance_id:
            successor = KafkaClient(f"kafka-{next(self.numbers)}", client.instance_id)
            self.clients.append(successor)
            successor.receive(await self._send(successor.request()))

    def commit(self, client):
        for topic_id, number in sorted(client.owned):
            offsets = [TopicOffsets(topic_id=topic_id, partitions=[PartitionOffset(partition=number)])]
            sender = Identity(client.member_id, client.instance_id, client.epoch)
            shard = self.world.host.find(GROUP)
            assert shard.commit(GROUP, offsets, kafka_sender=sender, validate_only=True) == []

    # --- the SDK's consumers, and faults ---

    def add_or_close_native(self):
        if len(self.natives) < 2:
            self.natives.append(self.world.member(f"sdk-{next(self.numbers)}", *TOPICS))
            self.natives[-1].request.session_timeout_ms = 300_000
            self.natives[-1].join()
        else:
            self.natives.pop(self.rng.randrange(2)).leave()
            self.world.log.store()

    def change_host(self):
        self.world.lose_host()
        self.world.take_over()
        self.copies.clear()
        for each in self.natives:
            each.join()

    def toggle_replication(self):
        log = self.world.log
        log.is_held = not log.is_held
        if self.rng.random() < 0.3:
            log.fail(NotEnoughReplicasError("too few replicas"))
        log.store()

    # --- steps ---

    async def step(self):
        rng, world = self.rng, self.world
        client = rng.choice(self.clients) if self.clients else None
        actions = [
            (2, self.add_client),
            (2, self.add_or_close_native),
            (1, self.change_host),
            (1, self.toggle_replication),
            (0.3, lambda: world.set_topic("orders", len(world.image.topic("orders").partitions) + 1)),
            (3, world.log.store),
            (5, self.repeat),
            (6, lambda: self.natives and rng.choice(self.natives).carry_out()),
        ]
        if client is not None:
            actions += [
                (25, lambda: self.heartbeat(client)),
                (12, client.work),
                (1, lambda: self.commit(client)),
                (1, lambda: setattr(client, "topics", rng.choice([TOPICS, TOPICS[:1]]))),
            ]
            if rng.random() < 0.015:
                await self.restart_or_close(client)
                return
        rng.choices([action for _, action in actions], [weight for weight, _ in actions])[0]()

    async def check_after(self, seconds):
        await asyncio.sleep(seconds)
        owned = [partition for each in (*self.clients, *self.natives) for partition in each.owned]
        assert len(owned) == len(set(owned)), "a partition has two owners"
        return owned

    async def settle(self):
        self.is_calm, self.world.log.is_held = True, False
        self.world.log.store()
        self.add_client()
        for _ in range(30):
            await self.world.host.tick()
            for client in self.clients:
                client.topics = TOPICS
                client.work()
                self.heartbeat(client)
            for each in self.natives:
                each.carry_out()
            owned = await self.check_after(0.5)
        loads = [len(each.owned) for each in (*self.clients, *self.natives)]
        assert len(owned) == self.world.image.partition_count
        assert max(loads) - min(loads) <= 1
        assert self.world.group().is_stable


async def play(simulation):
    scenario = Scenario(simulation.rng("scenario"))
    async with scenario.tasks:
        for _ in range(STEPS):
            await scenario.step()
            await scenario.check_after(0.02)
        await scenario.settle()


@pytest.mark.parametrize("seed", SEEDS)
def test_no_partition_has_two_owners_and_the_group_ends_balanced(seed):
    run_simulation(seed, play)


def advance_without_waiting(self, member, advance=Reconciliation.advance):
    self._is_acknowledged = True
    return advance(self, member)


@pytest.mark.parametrize(
    ("method", "mutant"),
    [
        ("advance", advance_without_waiting),
        ("released", lambda _, member, _now_s: member.releasing),
    ],
)
def test_the_model_detects_a_host_that_frees_partitions_too_early(monkeypatch, method, mutant):
    monkeypatch.setattr(Reconciliation, method, mutant)
    with pytest.raises(ExceptionGroup) as raised:
        for seed in range(50):
            run_simulation(seed, play)

    assert raised.group_contains(AssertionError, match="two owners|belong to another member")
