"""Models of Kafka's consumer that speak the real protocol to simulated brokers. They read no records: each
commit uses the next number of a global counter as its offset."""

import asyncio

from streamkeep_broker.groups.consumer_protocol import decode_assignment, encode_assignment
from streamkeep_broker.kafka.wire import groups as wire
from streamkeep_broker.kafka.wire.errors import ErrorCode
from tests.simulator.classic.ledger import EXPECTED_ERRORS
from tests.simulator.groups.members import GROUP, MemberHost
from tests.simulator.groups.world import TOPIC
from tests.simulator.violation import require
from tests.support.kafka.group_member import RawMember, committed
from tests.support.kafka.raw_client import decode_response, encode_request

KAFKA_PORT = 9092
SESSION_TIMEOUT_MS = 8_000
REBALANCE_TIMEOUT_MS = 12_000
REQUEST_TIMEOUT_S = 5.0
HEARTBEAT_S = 1.0
RETRY_S = 0.2

_COORDINATOR_ERRORS = (
    ErrorCode.NOT_COORDINATOR,
    ErrorCode.COORDINATOR_NOT_AVAILABLE,
    ErrorCode.COORDINATOR_LOAD_IN_PROGRESS,
)
_REJOIN_ERRORS = (ErrorCode.REBALANCE_IN_PROGRESS, ErrorCode.ILLEGAL_GENERATION, ErrorCode.UNKNOWN_MEMBER_ID)


class RejoinError(Exception):
    pass


class Link:
    """A `RawClient` for the group's coordinator. A request waits while the network is cut, and may still
    arrive after the client has given up on it."""

    def __init__(self, fabric, name, brokers, rng):
        self._fabric, self._name = fabric, name
        self._brokers, self._rng = brokers, rng
        self.coordinator = None

    async def call(self, api, request, version=None):
        """Raises ConnectionError if the request's outcome is unknown."""
        if self.coordinator is None:
            find = wire.FindCoordinatorRequest(key=GROUP)
            found = await self._call(self._rng.choice(self._brokers), wire.FIND_COORDINATOR, find, 3)
            if found.error_code:
                raise ConnectionError("no coordinator")
            self.coordinator = found.host
        return await self._call(
            self.coordinator, api, request, api.max_version if version is None else version
        )

    async def _call(self, broker, api, request, version):
        waits_for_others = api in (wire.JOIN_GROUP, wire.SYNC_GROUP)
        timeout_s = REQUEST_TIMEOUT_S + waits_for_others * REBALANCE_TIMEOUT_MS / 1000
        data = encode_request(api, request, version, client_id=self._name)
        exchange = asyncio.ensure_future(self._exchange(broker, data))
        await asyncio.wait([exchange], timeout=timeout_s)
        if not exchange.done() or exchange.result() is None:
            raise ConnectionError("no response")
        return decode_response(api, version, exchange.result())[1]

    async def _exchange(self, broker, data):
        await self._travel(self._name, broker)
        try:
            pipe = self._fabric.connect_bytes(f"{broker}:{KAFKA_PORT}")
            pipe.write(data)
            response = await pipe.reader.readexactly(int.from_bytes(await pipe.reader.readexactly(4)))
        except (OSError, asyncio.IncompleteReadError):
            return None
        pipe.close()
        await self._travel(broker, self._name)
        return None if self._fabric.breaks() else response

    async def _travel(self, source, target):
        await asyncio.sleep(self._fabric.latency_s())
        while self._fabric.is_cut(source, target):
            await asyncio.sleep(0.1)


class ClassicMemberHost(MemberHost):
    """Runs one eager consumer. `coordinators` are the names of the brokers from which it bootstraps."""

    wants_to_leave = False

    async def _run(self, _machine, rng):
        link = Link(self._simulation.fabric, self.name, self._coordinators, rng)
        version = rng.choice((7, 9) if self._instance_id else (3, 5, 9))
        member = RawMember(link, GROUP, version=version, instance_id=self._instance_id or None)
        partitions = None
        while True:
            try:
                if partitions is None:
                    partitions = await self._rebalance(member, rng)
                await self._consume(member, partitions, rng)
            except RejoinError:
                partitions = None
            except ConnectionError:
                link.coordinator = None
            await asyncio.sleep(RETRY_S)

    async def _rebalance(self, member, rng):
        timeouts = {"session_timeout_ms": SESSION_TIMEOUT_MS, "rebalance_timeout_ms": REBALANCE_TIMEOUT_MS}
        while (joined := await member.join_once(**timeouts)).error_code == ErrorCode.MEMBER_ID_REQUIRED:
            pass
        self._check(member, joined.error_code)
        shares = {each.member_id: [] for each in joined.members}
        for number in range(TOPIC.partitions) if shares else ():
            shares[rng.choice(list(shares))].append(number)
        synced = await member.sync(
            {each: encode_assignment({TOPIC.name: share}) for each, share in shares.items()}
        )
        self._check(member, synced.error_code)
        partitions = decode_assignment(synced.assignment).get(TOPIC.name, ())
        self._ledger.assigned(self.name, member.generation, partitions)
        self._simulation.note("assigned", f"{self.name} {member.generation} {partitions}")
        if joined.skip_assignment:
            self._simulation.note("leader replaced without a rebalance")
        return partitions

    async def _consume(self, member, partitions, rng):
        while True:
            for number in partitions:
                if rng.random() < 0.2:
                    await self._fetch_offset(member, number)
                if rng.random() < 0.5:
                    await self._commit_offset(member, number)
            if self.wants_to_leave:
                self.wants_to_leave = False
                self._check(member, await member.leave())
            self._check(member, await member.heartbeat())
            await asyncio.sleep(HEARTBEAT_S)

    async def _fetch_offset(self, member, number):
        check = self._ledger.begin_fetch(number)
        found = await committed(member.client, GROUP, [(TOPIC.name, number)])
        if not isinstance(found, list):
            self._check(member, found)
        check(found[0])
        self._simulation.note("offset fetched")

    async def _commit_offset(self, member, number):
        offset, acknowledge = self._ledger.begin_commit(self.name, member.generation, number)
        (code,) = await member.commit({(TOPIC.name, number): offset})
        self._simulation.note(f"commit {ErrorCode(code).name}", f"{self.name} {number} {offset}")
        self._check(member, code)
        acknowledge()

    def _check(self, member, code):
        """React to an error code as Kafka's consumer does. Any other code would be fatal to it."""
        if code in _COORDINATOR_ERRORS:
            raise ConnectionError(ErrorCode(code).name)
        is_fenced = code == ErrorCode.FENCED_INSTANCE_ID and self._instance_id  # by its own delayed JoinGroup
        if code == ErrorCode.UNKNOWN_MEMBER_ID or is_fenced:
            member.member_id = ""
        if code in _REJOIN_ERRORS or is_fenced:
            raise RejoinError
        require(not code, EXPECTED_ERRORS, f"{self.name} got {ErrorCode(code).name}")
