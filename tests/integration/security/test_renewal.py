"""Credentials are renewed before they expire, and open streams carry on, on both wires."""

import asyncio
import math
import signal
import sqlite3
import threading
from contextlib import closing
from dataclasses import replace
from datetime import timedelta

import pytest

from streamkeep import Password, Token
from streamkeep_common import methods
from streamkeep_common.retry import RetryPolicy
from streamkeep_common.seams import Headers, RpcError, Status
from streamkeep_common.security import login, renewal, token_source
from streamkeep_common.security.renewal import renewal_wait_s
from streamkeep_common.security.token_source import TokenSource
from streamkeep_local.certificates import Authority
from streamkeep_proto.v1.authentication_pb2 import WhoAmIRequest
from tests.integration.security.provider import now_s
from tests.integration.security.world import PASSWORD, WIRES, principal, principal_after_retries, refused
from tests.support.waiting import until

HOUR_S = 3_600


@pytest.fixture
def eager(monkeypatch):
    """Clients try to renew all the time."""
    for module in (renewal, token_source):
        monkeypatch.setattr(module, "renewal_wait_s", lambda left_s: math.inf if math.isinf(left_s) else 0.02)
    monkeypatch.setattr(token_source, "RETRY", RetryPolicy(first_wait_ms=50, max_wait_ms=50))
    for name in ("MIN_HEDGE_DELAY_S", "MAX_HEDGE_DELAY_S"):
        monkeypatch.setattr(token_source, name, 0.05)


async def open_streams(channel):
    streams = [channel.open(wire) for wire in WIRES.values()]
    await asyncio.gather(*map(principal, streams))
    return streams


async def outlive(world, streams, hours):
    """Waits until the server has renewed the streams, then lets their first credentials expire."""
    revocations = world.listeners._listeners[0]._revocations
    then_ms = world.clock.now_ms() + hours * HOUR_S * 1_000

    def renewed():
        watched = [each for group in revocations._streams.values() for each in group]
        return sum(each.identity.expires_ms > then_ms for each in watched) >= len(streams)

    await until(renewed, 30)
    world.let_pass(timedelta(hours=hours))
    revocations._check()
    assert await asyncio.gather(*map(principal, streams)) == ["User:alice"] * len(streams)


def test_attempts_come_closer_towards_the_expiry_and_end_long_after_it():
    assert [renewal_wait_s(each) for each in (3_600, 60, 0.1, 0, -4, -500)] == [1_800, 30, 0.2, 0.2, 2, 5]
    assert renewal_wait_s(-601) == renewal_wait_s(math.inf) == math.inf


@pytest.mark.parametrize("trouble", ["none", "raises", "hangs", "garbage", "cached", "refused"])
async def test_streams_outlive_their_token_whatever_the_provider_does_for_a_while(world, eager, trouble):
    await world.start(oidc_clock_skew_ms="0")
    first, second = (world.provider.token(lifetime_s=hours * HOUR_S) for hours in (1, 9))
    troubles, streams = iter([trouble] * 3), []

    async def provider():
        match next(troubles, "none") if streams else "cached":
            case "raises":
                raise KeyError("access_token")
            case "hangs":
                await asyncio.Event().wait()
            case "garbage":
                return None
            case "cached":
                return first
            case "refused":
                return world.provider.token(aud="other")
        return second

    streams += await open_streams(world.dial(world.trust, Token(provider)))
    await outlive(world, streams, hours=2)
    assert bool(world.refusals) == (trouble == "refused")


async def test_streams_outlive_the_token_in_a_file_that_is_missing_for_a_while(
    world, eager, tmp_path, caplog
):
    await world.start()
    file = tmp_path / "token"
    file.write_text(world.provider.token(lifetime_s=HOUR_S))
    streams = await open_streams(world.dial(world.trust, Token(file=file)))
    file.unlink()
    await until(lambda: "cannot read the token file" in caplog.text, 30)
    file.write_text(world.provider.token(lifetime_s=9 * HOUR_S))
    await outlive(world, streams, hours=2)


async def test_streams_outlive_their_password_session(world, eager):
    await world.start()
    streams = await open_streams(world.dial(world.trust, Password("alice", PASSWORD)))
    world.let_pass(timedelta(hours=11))
    await outlive(world, streams, hours=2)


@pytest.mark.parametrize("has_token", [False, True])
async def test_streams_outlive_their_certificate_once_it_is_renewed(world, eager, has_token):
    await world.start()
    credentials = Token(world.provider.token(lifetime_s=9 * HOUR_S)) if has_token else None
    channel = world.dial(world.certified("alice", lifetime=timedelta(hours=1)), credentials)
    streams = await open_streams(channel)
    tls_channel = channel._inner if has_token else channel
    first = tls_channel._active
    world.certified("alice")
    await until(lambda: tls_channel._active is not first)
    await outlive(world, streams, hours=2)
    await outlive(world, streams + await open_streams(channel), hours=1)
    assert not world.refusals


async def test_a_certificate_is_renewed_in_its_own_name_after_a_call_in_another(world, eager):
    await world.start()
    channel = world.dial(world.certified("alice", lifetime=timedelta(hours=1)))
    streams = await open_streams(channel)
    forwarded = replace(methods.WHO_AM_I, headers=Headers(forwarded_for="User:bob"))
    with pytest.raises(RpcError):
        await channel.call(forwarded, WhoAmIRequest(), timeout_s=30)
    world.certified("alice")
    await outlive(world, streams, hours=2)


async def test_a_certificate_that_the_server_refuses_does_not_replace_a_working_connection(
    world, eager, tmp_path
):
    await world.start()
    tls = world.certified("alice")
    channel = world.dial(tls)
    await open_streams(channel)
    stranger = world.certified("alice", Authority(tmp_path / "other"))
    stranger.key_file.replace(tls.key_file)
    stranger.certificate_file.replace(tls.certificate_file)
    await until(lambda: world.refusals, 30)
    assert await principal(channel.open(WIRES["grpc"])) == "User:alice"


@pytest.mark.parametrize(("subject", "renewal_id"), [("bob", "id"), ("alice", "other"), ("alice", "")])
async def test_only_the_same_principal_with_the_same_renewal_id_renews_a_stream(world, subject, renewal_id):
    await world.start()
    channel = world.dial(world.trust)._active.channel  # below the layer that chooses the id
    old = Headers(f"Bearer {world.provider.token(lifetime_s=HOUR_S)}", renewal_id=renewal_id and "id")
    new = Headers(f"Bearer {world.provider.token(subject, lifetime_s=9 * HOUR_S)}", renewal_id=renewal_id)
    stream = channel.open(replace(WIRES["records"], headers=old))
    await principal(stream)
    await channel.call(replace(methods.WHO_AM_I, headers=new), WhoAmIRequest(), timeout_s=30)
    world.let_pass(timedelta(hours=2))
    with refused("have expired"):
        await stream.receive()


async def test_a_provider_that_is_down_at_the_start_is_retried(world, wire):
    await world.start()
    outcomes = [world.provider.token(), RuntimeError("HTTP status 503")]

    def provider():
        if isinstance(outcomes[-1], Exception):
            raise outcomes.pop()
        return outcomes[-1]

    channel = world.dial(world.trust, Token(provider))
    with refused("no token: RuntimeError: HTTP status 503", Status.UNAVAILABLE):
        await principal(channel.open(wire))
    assert await principal_after_retries(channel, wire) == "User:alice"


async def test_a_source_that_is_late_with_the_next_token_is_given_some_time(world, wire, monkeypatch):
    monkeypatch.setattr(login, "RealClock", lambda: world.clock)
    await world.start()
    tokens = [world.provider.token(lifetime_s=HOUR_S)]
    channel = world.dial(world.trust, Token(lambda: tokens[-1]))
    await principal(channel.open(wire))
    world.let_pass(timedelta(hours=2))
    for allowed_s, status in ((HOUR_S, Status.UNAVAILABLE), (0, Status.UNAUTHENTICATED)):
        monkeypatch.setattr(login, "LATE_TOKEN_S", allowed_s)
        with refused("have expired", status):
            await channel.call(methods.WHO_AM_I, WhoAmIRequest(), timeout_s=30)
    tokens.append(world.provider.token(lifetime_s=9 * HOUR_S))
    assert await principal(channel.open(wire)) == "User:alice"


@pytest.mark.parametrize("claims", [{"lifetime_s": -HOUR_S}, {"aud": "other"}])
async def test_a_source_that_gives_a_bad_token_after_the_expiry_is_given_some_time(
    world, monkeypatch, claims
):
    monkeypatch.setattr(login, "RealClock", lambda: world.clock)
    monkeypatch.setattr(login, "LATE_TOKEN_S", HOUR_S)
    await world.start()
    tokens = [world.provider.token(lifetime_s=HOUR_S)]
    channel = world.dial(world.trust, Token(lambda: tokens[-1]))
    await channel.call(methods.WHO_AM_I, WhoAmIRequest(), timeout_s=30)
    tokens.append(world.provider.token(iat=now_s(), **claims))
    world.let_pass(timedelta(hours=2))
    for _ in range(2):
        with refused("the token", Status.UNAVAILABLE):
            await channel.call(methods.WHO_AM_I, WhoAmIRequest(), timeout_s=30)
    tokens.append(world.provider.token(lifetime_s=9 * HOUR_S))
    assert await principal(channel.open(WIRES["grpc"])) == "User:alice"


async def test_a_stale_token_does_not_postpone_the_renewal_of_the_current_one(world):
    await world.start()
    tokens = [world.provider.token(iat=now_s(), lifetime_s=HOUR_S)]
    channel = world.dial(world.trust)
    source = TokenSource(Token(lambda: tokens[-1]), world.clock)
    log_in = login._TokenLogin(source, world.clock)
    header = await log_in(channel)
    tokens.append(world.provider.token(iat=now_s() - 24 * HOUR_S, lifetime_s=-23 * HOUR_S))
    await source.successor_of(tokens[0])
    with refused("has expired"):
        await log_in.renew(channel, header)
    assert log_in.remaining_s(header) == pytest.approx(HOUR_S, rel=0.1)


async def test_a_blocking_function_leaves_the_loop_free_and_is_heard_after_its_caller_gave_up(world):
    called, may_return = [], threading.Event()

    def provider():
        called.append(True)
        may_return.wait(30)
        return "a.b.c"

    source = TokenSource(Token(provider), world.clock)
    impatient = asyncio.create_task(source.successor_of(""))
    await until(lambda: called, 30)
    impatient.cancel()
    may_return.set()
    assert await source.successor_of("") == "a.b.c"
    assert called == [True]


async def test_a_plain_function_may_use_the_event_loop():
    assert (
        await Token(lambda: asyncio.get_running_loop().run_in_executor(None, str, "a.b.c")).read() == "a.b.c"
    )


async def test_a_plain_function_may_use_what_is_tied_to_the_thread_of_the_loop():
    def with_a_signal_handler():
        signal.signal(signal.SIGUSR1, signal.getsignal(signal.SIGUSR1))
        return "a.b.c"

    with closing(sqlite3.connect(":memory:")) as cache:
        assert await Token(lambda: cache.execute("select 'a.b.c'").fetchone()[0]).read() == "a.b.c"
    assert await Token(with_a_signal_handler).read() == "a.b.c"


async def test_a_plain_function_that_raises_stop_iteration_fails_like_any_other():
    with pytest.raises(RuntimeError, match="StopIteration"):
        await asyncio.wait_for(Token(iter(()).__next__).read(), 5)


@pytest.mark.parametrize("error_s", [-5 * HOUR_S, 0, 5 * HOUR_S])
async def test_the_provider_is_asked_once_for_all_channels_even_if_the_clocks_differ(world, error_s):
    tokens = [world.provider.token(iat=now_s() + error_s, lifetime_s=HOUR_S + error_s)]
    source = TokenSource(Token(tokens.pop), world.clock)
    (token,) = {await source.refreshed() for _ in range(3)}
    assert source.remaining_s(token) == pytest.approx(HOUR_S, rel=0.1)


async def test_a_password_file_that_is_being_replaced_is_retried(world, wire, tmp_path):
    await world.start()
    file = tmp_path / "password"
    file.write_text(PASSWORD)
    channel = world.dial(world.trust, Password("alice", file=file))
    await principal(channel.open(wire))
    file.write_text("")
    world.let_pass(timedelta(hours=13))
    with refused("password file", Status.UNAVAILABLE):
        await channel.call(methods.WHO_AM_I, WhoAmIRequest(), timeout_s=30)
    file.write_text(PASSWORD)
    assert await principal_after_retries(channel, wire) == "User:alice"
