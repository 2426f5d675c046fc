"""Groups and transactional ids that are used once. No wrong clock may make them expire."""

import asyncio

from streamkeep._cluster.routing import transaction_host
from streamkeep.errors import UnknownGroupError
from streamkeep_common.methods import INIT_TRANSACTIONS
from streamkeep_proto.v1.transactions_pb2 import InitTransactionsRequest
from tests.simulator.faults import note
from tests.simulator.violation import require

OFFSETS_STAY = "committed offsets stay for their retention"
IDS_STAY = "a transactional id stays until it expires"

WRONG_BY_MS = 8 * 86_400_000
TRUSTED_AFTER_S = 25.0
"""In place of an hour. A clock is wrong for less than that."""


async def misset_clock(world, rng):
    """By more than any retention, on a broker that may be restarted meanwhile."""
    host = world.brokers.get(world.pick_leader(rng))
    if host is None:
        return
    error_ms = rng.choice((-WRONG_BY_MS, WRONG_BY_MS))
    note(world, "clock ahead" if error_ms > 0 else "clock behind", host.name)
    host.misset_clock(error_ms)
    if rng.random() < 0.3 and host.is_up and host.name not in world.busy:
        note(world, "restarted with a wrong clock", host.name)
        host.kill()
        host.start()
    adding = asyncio.ensure_future(world.add_idle_state())
    await asyncio.sleep(rng.uniform(3, 15))
    host.misset_clock(-error_ms)
    await adding


class IdleState:
    """Each method runs on the operator's machine."""

    def __init__(self, client, admin, partition):
        self._client, self._admin, self._partition = client, admin, partition
        self._groups, self._transactional_ids = [], []
        self._made = 0

    async def add_groups(self):
        for name in self._names():
            (await self._admin.alter_group_offsets(name, {self._partition: 0})).values_or_raise()
            self._groups.append(name)

    async def add_transactional_ids(self):
        for name in self._names():
            request = InitTransactionsRequest(transactional_id=name, incarnation_id=bytes(16), timeout_ms=1)
            await transaction_host(self._client, name).call(INIT_TRANSACTIONS, request, timeout_s=5)
            self._transactional_ids.append(name)

    async def check(self):
        found = await self._admin.list_group_offsets(self._groups)
        for name in self._groups:
            is_gone = isinstance(found.failed.get(name), UnknownGroupError) or not found[name]
            require(not is_gone, OFFSETS_STAY, f"group {name} has none")
        if self._transactional_ids:
            known = {each.transactional_id for each in await self._admin.list_transactions()}
            for name in self._transactional_ids:
                require(name in known, IDS_STAY, f"{name} is gone")

    def _names(self):
        """Several, so that they have different hosts."""
        self._made += 3
        return [f"idle-{number}" for number in range(self._made - 3, self._made)]
