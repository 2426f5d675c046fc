"""At `kafka_max_connections`, only the principal with the most connections is refused."""

from contextlib import suppress

import pytest

from streamkeep_broker.kafka.wire.metadata import METADATA, MetadataRequest
from streamkeep_common.access.control import AccessControl
from streamkeep_common.security.scram import make_verifier
from tests.support.kafka.secured import log_in
from tests.support.kafka.simulated import run_kafka_world

SETTINGS = {
    "kafka_max_connections": "4",
    "broker_principals": "User:ANONYMOUS",
    "coordinator_principals": "User:ANONYMOUS",
    "listeners.kafka.authentication": "scram,anonymous",
    "listeners.kafka.sasl_plaintext": "on",
}


async def is_served(client):
    with suppress(EOFError, ConnectionError):
        return bool((await client.call(METADATA, MetadataRequest(topics=None))).brokers)
    return False


async def connect(world, user):
    """Return a client, or None if the broker has closed it. A login's error would end Java's clients."""
    client = world.connect()
    with suppress(EOFError, ConnectionError):
        assert user == "ANONYMOUS" or not (await log_in(client, "PLAIN", user, "password")).error_code
    return client if await is_served(client) else None


@pytest.mark.parametrize("leaker", ["ads", "ANONYMOUS"])
def test_a_leak_locks_out_only_its_own_principal_and_is_named(leaker, monkeypatch):
    verifier = make_verifier("password")  # Simulated coordinators are open, and so give brokers no users.
    monkeypatch.setattr(AccessControl, "verifier", lambda *_: verifier)

    async def shortage(world):
        return (await world.admin.describe_broker_settings(1))["listeners.kafka.listen"].shortage

    async def story(world):
        assert not await shortage(world)
        leaked = [await connect(world, leaker) for _ in range(4)]

        assert await connect(world, leaker) is None
        assert await connect(world, "pay") is not None
        assert all([await is_served(each) for each in leaked])
        assert f"User:{leaker} holds 4" in await shortage(world)

        for each in leaked:
            await each.close()
        await world.sleep(1)
        assert not await shortage(world) and await connect(world, leaker) is not None

    run_kafka_world(story, broker_settings=SETTINGS)
