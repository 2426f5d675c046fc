"""The state machine of classic groups, driven by hand with its records in memory."""

import itertools
import random

import pytest

from streamkeep_broker.groups import consumer_protocol, offsets
from streamkeep_broker.groups.classic import machine as machine_module
from streamkeep_broker.groups.classic.machine import GATHER_S, REGATHER_AT_MOST_S, ClassicGroup, Now
from streamkeep_broker.groups.classic.requests import (
    Identity,
    IllegalGenerationError,
    Join,
    Joined,
    MemberIdRequiredError,
    RebalanceInProgressError,
    Sync,
    Synced,
)
from streamkeep_broker.groups.consumer_protocol import encode_assignment, encode_subscription
from streamkeep_broker.groups.group import Group, GroupKind, Groups
from streamkeep_broker.groups.lag import GroupPositions
from streamkeep_broker.groups.records import from_record, offset_change, to_record
from streamkeep_broker.groups.topics import Topics
from streamkeep_common.errors import (
    FencedInstanceError,
    GroupFullError,
    InconsistentGroupProtocolError,
    NotEnoughReplicasError,
    NotLeaderError,
    StreamkeepError,
    UnknownMemberError,
)
from streamkeep_common.image import ClusterImage, apply
from streamkeep_proto.v1.group_records_pb2 import (
    CLASSIC_COMPLETING_REBALANCE,
    CLASSIC_EMPTY,
    CLASSIC_PREPARING_REBALANCE,
    CLASSIC_STABLE,
    ClassicMemberRecord,
    ClassicProtocol,
    OffsetRecord,
)
from streamkeep_proto.v1.groups_pb2 import MISSED_REBALANCE, SILENT
from tests.support import metadata_records

SESSION_S, REBALANCE_S = 10, 60


class World:
    """One group's host. `log` has the stored records, from which `take_over` builds a new host."""

    def __init__(self):
        self.log, self.groups, self.now_s, self.is_writable = [], Groups(), 0.0, True
        self._numbers = itertools.count(1)
        self.machine = self._new_machine()

    def existing_or_empty(self, name):
        return self.groups.get(name) or Group(name)

    def write(self, changes):
        if changes and not self.is_writable:
            raise NotEnoughReplicasError("too few replicas")
        self.log += map(to_record, changes)
        self.groups.apply(changes)

    def take_over(self, *, lost=0):
        """Replay the compacted log, without its last `lost` records."""
        self.machine.stop(NotLeaderError("deposed"))
        del self.log[len(self.log) - lost :]
        latest = {key: position for position, (key, _) in enumerate(self.log)}
        self.groups = Groups()
        self.groups.apply([from_record(*self.log[position]) for position in sorted(latest.values())])
        self.machine = self._new_machine()

    @property
    def now(self):
        return Now(self.now_s, round(self.now_s * 1000))

    def wait(self, seconds, *, alive=()):
        """Let time pass, while the members in `alive` send heartbeats."""
        for step_s in [1] * int(seconds) + [seconds % 1]:
            self.now_s += step_s
            for member in alive:
                member.heartbeat()
            self.machine.tick(self.now)

    def stable(self, *members):
        """Form a generation in which each member's assignment is its name. The first member leads."""
        for member in members:
            member.join()
        self.wait(GATHER_S + 0.01)
        for member in members:
            member.sync({each.member_id: each.name.encode() for each in members})
        assert self.machine.state == CLASSIC_STABLE
        return members

    def _new_machine(self):
        return ClassicGroup("g", self, Topics(), lambda: str(next(self._numbers)), self.now_s)


class Member:
    """A client. `joined` and `synced` are the latest replies or errors, and None while it is waiting."""

    def __init__(self, world, name, *, is_static=False, protocols=("range",), topics=("t",), kind="consumer"):
        self.world, self.name, self.protocols, self.topics, self.kind = world, name, protocols, topics, kind
        self.instance_id = name if is_static else ""
        self.member_id, self.generation, self.joined, self.synced = "", -1, None, None

    @property
    def identity(self):
        return Identity(self.member_id, self.instance_id, self.generation)

    def join(self, **options):
        about = ClassicMemberRecord(
            instance_id=self.instance_id,
            client_id=self.name,
            session_timeout_ms=SESSION_S * 1000,
            rebalance_timeout_ms=REBALANCE_S * 1000,
            protocols=[
                ClassicProtocol(name=each, metadata=encode_subscription(self.topics))
                for each in self.protocols
            ],
        )
        self.joined = None
        try:
            self.world.machine.join(
                Join(self.member_id, self.kind, about, **options), self._joined, self.world.now
            )
        except MemberIdRequiredError as required:
            self.member_id = required.member_id
            return self.join()
        self.world.machine.advance(self.world.now)
        return self.joined

    def sync(self, assignments=None):
        self.synced = None
        request = Sync(self.identity, assignments or {})
        self.world.machine.sync(request, lambda reply: setattr(self, "synced", reply), self.world.now)
        return self.synced

    def heartbeat(self):
        """Return the type of the error, or None."""
        try:
            self.world.machine.heartbeat(self.identity, self.world.now)
        except StreamkeepError as error:
            return type(error)
        return None

    def leave(self):
        self.world.machine.leave(self.identity, self.world.now)
        self.world.machine.advance(self.world.now)

    def _joined(self, reply):
        self.joined = reply
        if isinstance(reply, Joined):
            self.member_id, self.generation = reply.member_id, reply.generation


@pytest.fixture
def world():
    return World()


@pytest.fixture
def pair(world):
    return world.stable(Member(world, "a"), Member(world, "b"))


def departures(world):
    return [(each.client_id, each.reason) for each in world.machine.group.record.departures]


# --- rebalances ---


def test_members_that_start_together_share_the_first_generation(pair):
    leader, follower = pair
    assert (leader.generation, follower.generation) == (1, 1)
    assert [each.member_id for each in leader.joined.members] == [leader.member_id, follower.member_id]
    assert not follower.joined.members
    assert (leader.synced.assignment, follower.synced.assignment) == (b"a", b"b")


def test_a_steady_stream_of_arrivals_delays_the_first_generation_only_so_long(world):
    first = Member(world, "first")
    first.join()
    for number in range(300):
        world.wait(GATHER_S * 0.9)
        if first.joined:
            break
        Member(world, f"m{number}").join()
    assert REBALANCE_S <= world.now_s < REBALANCE_S + GATHER_S


def test_a_large_group_that_starts_in_waves_forms_one_generation(world):
    members = []
    for wave in range(4):
        for number in range(100):
            members.append(Member(world, f"m{wave}-{number}"))
            members[-1].join()
        world.wait(2)
    world.wait(1.1)
    assert {each.generation for each in members} == {1}


def test_newcomers_to_a_large_running_group_share_a_generation_but_delay_it_only_so_long(world):
    members = world.stable(*(Member(world, f"old{number}") for number in range(10)))
    began_s = world.now_s
    Member(world, "first").join()
    for each in members:
        each.join()
    while not members[0].joined:
        Member(world, f"new{world.now_s}").join()
        world.wait(GATHER_S * 0.9)
    assert members[0].generation == 2
    assert REGATHER_AT_MOST_S <= world.now_s - began_s < REGATHER_AT_MOST_S + GATHER_S


def test_followers_wait_for_the_leaders_assignment_and_get_an_empty_one_if_omitted(world, pair):
    leader, follower = pair
    leader.join()
    follower.join()
    assert follower.sync() is None
    world.wait(SESSION_S * 2, alive=[leader])
    leader.sync({leader.member_id: b"all", "stranger": b"nothing"})
    assert follower.synced == Synced("consumer", "range", b"")


def test_a_follower_that_rejoins_unchanged_causes_no_rebalance_and_no_write(world, pair):
    leader, follower = pair
    written = len(world.log)
    assert follower.join().generation == 1
    assert (follower.sync().assignment, leader.heartbeat(), len(world.log)) == (b"b", None, written)


def test_new_metadata_causes_a_rebalance_as_a_cooperative_consumer_needs(pair):
    leader, follower = pair
    follower.topics = ("t", "u")
    assert follower.join() is None
    assert leader.heartbeat() is RebalanceInProgressError
    assert leader.join().generation == follower.generation == 2


def test_a_join_during_the_sync_phase_sends_waiting_followers_back(world, pair):
    leader, follower = pair
    leader.join()
    follower.join()
    follower.sync()
    Member(world, "c").join()
    assert isinstance(follower.synced, RebalanceInProgressError)
    with pytest.raises(RebalanceInProgressError):
        leader.sync({})


def test_the_protocol_is_chosen_by_vote_among_those_that_all_support(world):
    preferences = [("own", "range", "sticky"), ("sticky", "range"), ("other", "sticky", "range")]
    members = world.stable(*(Member(world, f"m{n}", protocols=each) for n, each in enumerate(preferences)))
    assert {each.joined.protocol_name for each in members} == {"sticky"}
    with pytest.raises(InconsistentGroupProtocolError):
        Member(world, "late", protocols=("own",)).join()


@pytest.mark.parametrize(("limit", "value"), [("MAX_GROUP_MEMBERS", 2), ("MAX_GROUP_BYTES", 100)])
def test_a_full_group_refuses_newcomers_but_not_its_members(world, pair, monkeypatch, limit, value):
    monkeypatch.setattr(machine_module, limit, value)
    with pytest.raises(GroupFullError):
        Member(world, "c").join()
    assert pair[1].join().generation == 1


# --- timeouts ---


def test_a_silent_member_is_removed_and_the_others_rebalance(world, pair):
    silent, alive = pair
    world.wait(SESSION_S + 1, alive=[alive])
    assert (silent.heartbeat(), alive.heartbeat()) == (UnknownMemberError, RebalanceInProgressError)
    assert alive.join().leader == alive.member_id
    assert departures(world) == [("a", SILENT)]


def test_a_member_that_sends_heartbeats_but_does_not_rejoin_is_removed_at_the_rebalance_timeout(world, pair):
    leader, stuck = pair
    leader.join()
    world.wait(REBALANCE_S - 1, alive=[stuck])
    assert (leader.joined, world.machine.awaited) == (None, [stuck.member_id])
    world.wait(2, alive=[stuck])
    assert [each.member_id for each in leader.joined.members] == [leader.member_id]
    assert departures(world) == [("b", MISSED_REBALANCE)]


def test_a_leader_that_never_sends_the_assignment_is_replaced(world, pair):
    leader, follower = pair
    leader.join()
    follower.join()
    follower.sync()
    world.wait(REBALANCE_S + 1, alive=[leader])
    assert isinstance(follower.synced, RebalanceInProgressError)
    assert follower.join().leader == follower.member_id


def test_an_unused_member_id_expires_without_a_trace(world):
    member = Member(world, "a")
    request = Join(
        "", "consumer", ClassicMemberRecord(session_timeout_ms=1000, protocols=[ClassicProtocol(name="p")])
    )
    with pytest.raises(MemberIdRequiredError) as required:
        world.machine.join(request, None, world.now)
    world.wait(2)
    assert world.machine.is_idle and not world.log
    member.member_id = required.value.member_id
    with pytest.raises(UnknownMemberError):
        member.join()


def test_an_emptied_group_starts_a_new_generation_and_may_change_its_protocol_type(world, pair):
    for member in pair:
        member.leave()
    world.take_over()
    assert (world.machine.state, world.machine.group.kind) == (CLASSIC_EMPTY, GroupKind.CLASSIC)
    (worker,) = world.stable(Member(world, "w", kind="connect"))
    assert (worker.generation, worker.joined.protocol_type) == (3, "connect")


# --- static members ---


@pytest.fixture
def static_pair(world):
    return world.stable(Member(world, "a", is_static=True), Member(world, "b", is_static=True))


@pytest.mark.parametrize("name", ["a", "b"])
def test_a_static_members_successor_takes_over_without_a_rebalance(world, static_pair, name):
    successor = Member(world, name, is_static=True)
    assert (successor.join().generation, successor.joined.skip_assignment) == (1, name == "a")
    world.take_over()
    assert successor.sync().assignment == name.encode()
    assert {each.name: each.heartbeat() for each in static_pair} == {
        "a": None,
        "b": None,
        name: FencedInstanceError,
    }


def test_an_older_client_that_succeeds_the_leader_is_not_told_that_it_leads(world, static_pair):
    joined = Member(world, "a", is_static=True).join(can_skip_assignment=False)
    assert (joined.leader, list(joined.members)) == (static_pair[0].member_id, [])


def test_a_static_member_that_restarts_with_other_topics_causes_a_rebalance(world, static_pair):
    assert Member(world, "b", is_static=True, topics=("u",)).join() is None
    assert static_pair[0].heartbeat() is RebalanceInProgressError


def test_a_static_member_that_misses_the_join_phase_keeps_its_place(world, static_pair):
    late, punctual = static_pair
    punctual.topics = ("u",)
    punctual.join()
    world.wait(REBALANCE_S + 1, alive=[late])
    assert (punctual.joined.leader, len(punctual.joined.members)) == (punctual.member_id, 2)
    assert late.heartbeat() is IllegalGenerationError


# --- storage ---


def test_a_stable_group_continues_on_a_new_host(world, pair):
    world.wait(SESSION_S - 1)
    world.take_over()
    world.wait(SESSION_S - 1)
    assert [each.heartbeat() for each in pair] == [None, None]
    assert [each.sync().assignment for each in pair] == [b"a", b"b"]


@pytest.mark.parametrize("lost", [1, 2, 3])
def test_a_partly_stored_assignment_is_never_handed_out(world, pair, lost):
    leader, follower = pair
    leader.join()
    follower.join()
    leader.sync({leader.member_id: b"b", follower.member_id: b"a"})
    world.take_over(lost=lost)
    assert (world.machine.state, follower.sync()) == (CLASSIC_COMPLETING_REBALANCE, None)
    leader.sync({leader.member_id: b"a", follower.member_id: b"b"})
    assert (leader.synced.assignment, follower.synced.assignment) == (b"a", b"b")


def test_a_join_phase_ends_once_the_log_accepts_writes_again(world, pair):
    leader, follower = pair
    leader.join()
    world.is_writable = False
    with pytest.raises(NotEnoughReplicasError):
        follower.join()
    assert world.machine.state == CLASSIC_PREPARING_REBALANCE
    world.is_writable = True
    world.wait(1)
    assert leader.generation == follower.generation == 2


@pytest.mark.parametrize("seed", range(40))
def test_after_any_sequence_of_requests_and_failures_a_new_host_agrees_and_the_group_recovers(world, seed):
    rng, assigned = random.Random(seed), {}
    members = [Member(world, name, is_static=name < "c") for name in "aabcde"]
    for _ in range(150):
        member = rng.choice(members)
        world.is_writable = rng.random() < 0.9
        try:
            _random_step(world, member, rng)
        except StreamkeepError as error:
            if isinstance(error, UnknownMemberError | FencedInstanceError):
                member.member_id = ""
        if isinstance(member.synced, Synced):
            generation, _, owner = member.synced.assignment.decode().partition(":")
            assert assigned.setdefault((generation, member.name), owner) == owner
            assert owner in ("", member.name)
    world.is_writable = True
    before = world.machine.group
    world.take_over()
    after = world.machine.group
    assert (before.record, before.instances) == (after.record, after.instances)
    assert {key: each.about for key, each in before.classic_members.items()} == {
        key: each.about for key, each in after.classic_members.items()
    }
    world.wait(SESSION_S + 1)
    assert world.machine.is_idle and world.machine.state == CLASSIC_EMPTY
    world.stable(Member(world, "a", is_static=True), Member(world, "z"))


def _random_step(world, member, rng):
    group = world.machine.group
    assignments = {
        key: f"{group.epoch}:{each.about.client_id}".encode() for key, each in group.classic_members.items()
    }
    steps = {
        member.join: 8,
        lambda: member.sync(assignments): 6,
        member.leave: 1,
        lambda: world.wait(rng.choice([0.2, 0.4, 3, 11])): 3,
        lambda: setattr(member, "topics", (rng.choice("tu"),)): 1,
        world.take_over: 0.3,
    }
    rng.choices(list(steps), list(steps.values()))[0]()


# --- offsets ---


@pytest.fixture
def topics():
    records = [metadata_records.feature_level(3)]
    for number in (1, 2):
        records += [metadata_records.topic(number), metadata_records.partition(number, 0)]
    topics = Topics()
    topics.update(apply(ClusterImage(), records, 1)[0])
    return topics


@pytest.mark.parametrize(("kind", "protected"), [("consumer", 1), ("connect", 2)])
def test_a_member_of_another_protocol_may_read_any_topic_but_retention_waits_in_none(
    world, topics, kind, protected
):
    read, _ = topics.image.topics.values()
    world.stable(Member(world, "a", topics=(read.name,), kind=kind))
    assert len(set(offsets.read_topics(world.machine.group, topics))) == protected
    assert list(offsets.subscribed_topics(world.machine.group, topics)) == [read.topic_id] * (2 - protected)


def test_an_empty_group_expires_only_once_it_has_no_offsets(world, topics):
    read, _ = topics.image.topics.values()
    (member,) = world.stable(Member(world, "a", topics=(read.name,)))
    world.write([offset_change("g", read.topic_id, 0, OffsetRecord(offset=1))])
    world.wait(1)
    member.leave()
    assert not offsets.expire(world.machine.group, topics, now_ms=10**9, retention_ms=10**5)
    world.write([offset_change("g", read.topic_id, 0, None)])
    assert not offsets.expire(world.machine.group, topics, now_ms=10**5, retention_ms=10**5)
    world.write(offsets.expire(world.machine.group, topics, now_ms=10**6, retention_ms=10**5))
    assert not world.groups


def test_lag_counts_assigned_partitions_without_a_commit(world, topics):
    read, _ = topics.image.topics.values()
    member = Member(world, "a")
    member.join()
    world.wait(1)
    member.sync({member.member_id: encode_assignment({read.name: [0, 7, -1], "missing": [0]})})
    assert GroupPositions.of(world.machine.group, topics) == ("g", 1, {(read.topic_id, 0): 0})


@pytest.mark.parametrize("seed", range(5))
def test_malformed_subscriptions_and_assignments_are_read_as_unknown(seed):
    rng = random.Random(seed)
    subscription, assignment = encode_subscription(["orders", "größe"]), encode_assignment({"orders": [0, 1]})
    assert consumer_protocol.decode_subscription(subscription + b"newer fields") == ["orders", "größe"]
    assert consumer_protocol.decode_subscription(subscription[: rng.randrange(20)]) is None
    assert consumer_protocol.decode_assignment(assignment[: rng.randrange(26)]) == {}
    for _ in range(200):
        damaged = bytearray(assignment)
        damaged[rng.randrange(len(damaged))] = rng.randrange(256)
        assert (
            sum(map(len, consumer_protocol.decode_assignment(bytes(damaged)).values())) <= len(damaged) // 4
        )
