"""At the limit of file descriptors, only the principal with the most is refused, on both wires."""

import pytest

from streamkeep import Password
from streamkeep_common import methods
from streamkeep_common.platforms import open_descriptors
from streamkeep_common.seams import Status
from streamkeep_common.server import listeners
from tests.integration.security.world import PASSWORD, principal, principal_after_retries, refused
from tests.support.waiting import until


@pytest.fixture(autouse=True)
def few_descriptors(monkeypatch):
    monkeypatch.setattr(listeners, "open_file_limit", lambda: 160)


async def leak(world, wire, *login):
    """Open clients until one is refused, and return the channel and the stream of each of the others."""
    clients = []
    with refused("limit of file descriptors", Status.UNAVAILABLE):
        for _ in range(100):
            channel = world.dial(*login)
            await principal(stream := channel.open(wire))
            clients.append((channel, stream))
    await channel.close()
    return clients


@pytest.mark.parametrize("mechanism", ["password", "certificate"])
async def test_a_leak_locks_out_only_its_own_principal_and_is_named(world, wire, mechanism):
    await world.start()
    admission = world.listeners.admission
    assert not admission.shortages()
    login = (
        (world.trust, Password("alice", PASSWORD)) if mechanism == "password" else (world.certified("alice"),)
    )
    leaked = await leak(world, wire, *login)

    assert "User:alice holds" in admission.shortages()["listen"]
    assert b'ratio{limit="descriptors",principal="User:alice"}' in world.metrics.render()
    assert await principal(world.dial(world.trust, Password("bob", PASSWORD)).open(wire)) == "User:bob"
    assert {await principal(stream) for _, stream in leaked} == {"User:alice"}

    for channel, _ in leaked:
        await channel.close()
    await until(lambda: not admission.shortages())
    assert b"alice" not in world.metrics.render()
    assert await principal_after_retries(world.dial(*login), wire) == "User:alice"


@pytest.mark.parametrize("named", ["User:broker", ""])
async def test_servers_have_room_when_clients_have_none(world, wire, named):
    await world.start(
        tls_mode="prefer",
        authentication="certificate,anonymous",
        broker_principals=named,
        coordinator_principals=named,
    )
    await leak(world, wire, world.certified("alice"))
    broker = world.certified("broker")
    for _ in range(12):  # more than the reserve
        assert await world.dial(broker).open(methods.WATCH).receive() is None


async def test_a_leak_without_tls_is_named_before_the_descriptors_run_out(world, wire, monkeypatch):
    def count_shortages():
        # Other threads open and close descriptors too, so all assertions about a moment share one count.
        nonlocal counted
        counted = open_descriptors() - before
        return len(admission.shortages())

    before, counted = open_descriptors(), 0
    monkeypatch.setattr(listeners, "open_descriptors", lambda: counted)
    own = {"listen": "127.0.0.1:0", "tls_mode": "off", "authentication": "anonymous"}
    await world.start(**{f"listeners.plain.{name}": text for name, text in own.items()})
    admission, (plain,) = world.listeners.admission, world.listeners.further
    leaked = []
    while not count_shortages():
        assert len(leaked) < 160
        leaked.append(world.dial(None, address=plain.address))
        assert await principal(leaked[-1].open(wire)) == "User:ANONYMOUS"

    assert "User:ANONYMOUS" in admission.shortages()["listen"]
    assert b'ratio{limit="open_files",principal="User:ANONYMOUS"}' in world.metrics.render()
    for channel in leaked:
        await channel.close()
    await until(lambda: not count_shortages())


async def test_all_listeners_share_the_descriptors(world, wire):
    await world.start(**{"listeners.outside.listen": "127.0.0.1:0"})
    (outside,) = world.listeners.further
    alice = world.certified("alice")
    await leak(world, wire, alice)
    with refused("limit of file descriptors", Status.UNAVAILABLE):
        for _ in range(5):
            await principal(world.dial(alice, address=outside.address).open(wire))
    assert (
        await principal(world.dial(world.certified("bob"), address=outside.address).open(wire)) == "User:bob"
    )
