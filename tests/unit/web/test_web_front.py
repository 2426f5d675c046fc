"""The front of the web services, against a scripted cluster in virtual time."""

import asyncio
import math
from contextlib import AsyncExitStack

import pytest

from streamkeep import Password, Tls, Token
from streamkeep.errors import AuthenticationFailedError
from streamkeep_common.tasks import cancel_and_wait
from streamkeep_services.web import logins
from streamkeep_services.web.audit import Audit, Call
from streamkeep_services.web.front import RECHECK_INTERVAL_S, Front
from streamkeep_services.web.options import FrontOptions
from streamkeep_services.web.refusals import RefusalError
from streamkeep_services.web.visitors import IDLE_S, Identity, Visitors
from tests.simulator.simulation import run_simulation

CALL = Call("192.0.2.1", "GET /")
ANN, BOB = Password("ann", "right"), Password("bob", "right")


class ScriptedVisitors(Visitors):
    def __init__(self, clock):
        super().__init__("unused.invalid:1", Tls(), clock, timeout_s=30, limit=2)
        self.clock, self.valid, self.clients = clock, {ANN}, set()
        self.delay_s, self.expires_ms = 0.1, math.inf

    def _client(self, credentials):
        client = AsyncExitStack()
        client.credentials = credentials
        client.callback(self.clients.remove, client)
        self.clients.add(client)
        return client

    async def _who_is(self, client):
        await asyncio.sleep(self.delay_s)
        if client.credentials not in self.valid:
            raise AuthenticationFailedError
        name = "bob" if client.credentials == BOB else "ann"
        return Identity(f"User:{name}", "scram", expires_ms=self.expires_ms)


def with_front(test):
    async def story(simulation):
        clock = simulation.machine("web").clock
        cluster = ScriptedVisitors(clock)
        front = Front(clock, cluster, Audit("test", clock))
        running = asyncio.create_task(front.run())
        await test(front, cluster)
        await cancel_and_wait(running)
        await front.close()
        assert not cluster.clients

    return lambda: run_simulation(1, story)


async def status(front, credentials, **options):
    try:
        async with front.visit(credentials, CALL, **options):
            return 200
    except RefusalError as error:
        return error.status


@with_front
async def test_a_stale_password_locks_out_neither_its_user_nor_its_address(front, _):
    assert {await status(front, Password("ann", "stale")) for _ in range(100)} == {401, 429}
    assert await status(front, ANN) == 200


@with_front
async def test_simultaneous_guesses_are_limited_and_spare_a_password_that_has_worked(front, _):
    assert await status(front, ANN) == 200
    statuses = await asyncio.gather(*(status(front, Password("ann", f"guess {it}")) for it in range(50)))
    assert (statuses.count(401), set(statuses)) == (logins.MAX_ATTEMPTS_PER_USER, {401, 429})
    assert await status(front, ANN, max_age_s=0) == 200


@with_front
async def test_simultaneous_valid_tokens_from_one_address_are_all_admitted(front, cluster):
    cluster.valid = {Token(f"t{each}") for each in range(200)}
    assert set(await asyncio.gather(*(status(front, each) for each in cluster.valid))) == {200}


@with_front
async def test_an_open_stream_learns_that_its_credentials_were_revoked(front, cluster):
    async with front.visit(ANN, CALL) as visitor:
        await asyncio.sleep(2 * IDLE_S)
        assert not visitor.ended.is_set()
        cluster.valid.clear()
        await asyncio.wait_for(visitor.ended.wait(), RECHECK_INTERVAL_S + 1)
        assert await status(front, ANN) == 401
        assert cluster.clients == {visitor.client}


@with_front
async def test_one_principals_tokens_do_not_lock_out_another(front, cluster):
    cluster.valid |= {Token("a"), Token("b"), BOB}
    async with front.visit(ANN, CALL), front.visit(Token("a"), CALL):
        async with front.visit(BOB, CALL):
            assert await status(front, Token("b")) == 503
        assert await status(front, Token("b")) == 503
        assert await status(front, BOB) == 200
    assert await status(front, Token("b")) == 200


@with_front
async def test_only_idle_visitors_make_room(front, cluster):
    cluster.valid |= {Token("a"), Token("b")}
    async with front.visit(ANN, CALL) as visitor:
        async with front.visit(Token("a"), CALL):
            assert await status(front, Token("b")) == 503
        assert await status(front, Token("b")) == 200
        await asyncio.sleep(2 * IDLE_S)
        assert cluster.clients == {visitor.client}


@with_front
async def test_an_outage_admits_only_known_callers_and_only_until_their_tokens_expire(front, cluster):
    cluster.valid.add(token := Token("a"))
    cluster.expires_ms = cluster.clock.now_ms() + 100_000
    assert await status(front, token) == 200
    cluster.delay_s = 1e6
    await asyncio.sleep(10)
    assert await status(front, token) == 200
    assert await status(front, token, in_outage=False) == await status(front, ANN) == 503
    await asyncio.sleep(100)
    assert await status(front, token) == 503


@pytest.mark.parametrize(
    ("peer", "forwarded_for", "caller"),
    [
        ("192.0.2.1", "198.51.100.7", "192.0.2.1"),
        ("10.0.0.1", "", "10.0.0.1"),
        ("10.0.0.1", "203.0.113.9, 198.51.100.7, 10.0.0.2", "198.51.100.7"),
        ("::ffff:10.0.0.1", "198.51.100.7:4711", "198.51.100.7"),
        ("::1", "[2001:db8::1]:4711", "2001:db8::1"),
        ("::1", "2001:DB8::1%any text", "2001:db8::1"),
        ("10.0.0.1", "198.51.100.7, unknown", "10.0.0.1"),
    ],
)
def test_only_trusted_proxies_can_name_the_caller(peer, forwarded_for, caller):
    assert FrontOptions(trusted_proxies=("10.0.0.0/8", "::1")).client_address(peer, forwarded_for) == caller
    assert FrontOptions().client_address(peer, forwarded_for) == peer.removeprefix("::ffff:")


@pytest.mark.parametrize("proxy", ["*", "proxy.test", "10.0.0.1/8", ""])
def test_a_proxy_must_be_an_address_or_a_network(proxy):
    with pytest.raises(ValueError, match="--trusted-proxy"):
        FrontOptions(trusted_proxies=(proxy,))
