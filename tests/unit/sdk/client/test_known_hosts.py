"""Which host a client uses when the coordinators are slow, stale or unwilling."""

import asyncio

import pytest

from streamkeep._cluster.known_hosts import Answer, KnownHosts
from streamkeep.errors import AuthenticationFailedError, LeaderNotAvailableError, UnavailableError
from streamkeep_proto.v1.errors_pb2 import LeaderHint

OLDER, KNOWN, NEWER = (LeaderHint(address=f"broker-{each}:1", leader_epoch=each) for each in (1, 2, 3))
NOBODY = LeaderNotAvailableError("no host")


def answering(host, *, is_stale=False, after=None):
    async def look_up(_timeout_s):
        if after is not None:
            await after.wait()
        return Answer({"g": host}, is_stale)

    return look_up


def raising(error):
    async def look_up(_timeout_s):
        raise error

    return look_up


@pytest.fixture
async def hosts():
    known = KnownHosts()
    await known.find(["g"], answering(KNOWN), 30)
    yield known
    await known.close()


@pytest.mark.parametrize(("host", "if_stale"), [(OLDER, KNOWN), (NOBODY, KNOWN), (NEWER, NEWER)])
async def test_a_coordinator_without_a_quorum_is_believed_only_if_it_knows_more(hosts, host, if_stale):
    assert await hosts.find(["g"], answering(host, is_stale=True), 30) == {"g": if_stale}
    assert await hosts.find(["g"], answering(host), 30) == {"g": host}


async def test_a_late_answer_serves_the_next_caller(hosts):
    arrival = asyncio.Event()
    assert await hosts.find(["g"], answering(NEWER, after=arrival), 0.01) == {"g": KNOWN}
    arrival.set()
    await asyncio.sleep(0)
    assert await hosts.find(["g"], raising(UnavailableError("down")), 30) == {"g": NEWER}


async def test_a_refusal_and_an_unknown_name_are_not_hidden(hosts):
    with pytest.raises(AuthenticationFailedError):
        await hosts.find(["g"], raising(AuthenticationFailedError("revoked")), 30)
    with pytest.raises(UnavailableError):
        await hosts.find(["g", "other"], raising(UnavailableError("down")), 30)
