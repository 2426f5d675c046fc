"""Bearer tokens and the provider's keys, on both wires."""

import asyncio
import json
from contextlib import nullcontext
from dataclasses import replace
from datetime import timedelta

import jwt
import pytest
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from jwt.algorithms import ECAlgorithm, RSAAlgorithm

from streamkeep import Token
from streamkeep_common.errors import InvalidSettingError
from streamkeep_common.seams import Headers, Status
from streamkeep_common.security.identity import RefusedError
from streamkeep_common.security.tokens import Tokens
from tests.integration.security.provider import Provider, now_s
from tests.integration.security.world import WIRES, principal, principal_after_retries, refused
from tests.support.clock import ManualClock


def opened(world, wire, token):
    """With the header as a generated client sends it, so that the wire under test does the refusing."""
    return world.dial(world.trust).open(replace(wire, headers=Headers(f"Bearer {token}")))


async def test_a_service_account_token_names_the_caller(world, wire, tmp_path):
    world.provider.rotate("RS256")
    del world.provider.settings["oidc_principal_prefix"]
    await world.start()
    claims = {"aud": ["other", "streamkeep"], "kubernetes.io": {"namespace": "shop"}, "groups": "g" * 8000}
    (tmp_path / "token").write_text(world.provider.token("system:serviceaccount:shop:cart", **claims))
    channel = world.dial(world.trust, Token(file=tmp_path / "token"))
    assert await principal(channel.open(wire)) == "User:oidc:system:serviceaccount:shop:cart"


async def test_bad_tokens_are_told_why(world, wire, tmp_path_factory, caplog):
    await world.start()
    token, stranger = world.provider.token, Provider(tmp_path_factory.mktemp("stranger"))
    claims, header = jwt.decode(token(), options={"verify_signature": False}), {"kid": world.provider.key_id}
    for bad, reason in [
        (token(lifetime_s=-60), "has expired"),
        (token(nbf=now_s() + 120), "clocks differ"),
        (token(iat=now_s() + 120), "clocks differ"),
        (token(aud="other"), "another audience"),
        (token(iss="https://issuer"), "another issuer"),
        (token(exp=None), "no claim 'exp'"),
        (token(aud=None), "no claim 'aud'"),
        (token(None), "no claim 'sub'"),
        (token("admin "), "not a valid principal name"),
        (stranger.token(), "wrong signature"),
        (jwt.encode(claims, None, "none", header), "algorithm"),
        (jwt.encode(claims, "k" * 32, "HS256", header), "algorithm"),
        (jwt.encode(claims, "k" * 32, "HS256", {"kid": "other"}), "does not list"),
        ("not.a.token", "malformed"),
    ]:
        with refused(reason):
            await principal(opened(world, wire, bad))
        assert bad not in caplog.text + str(world.refusals)
    assert not world.callers


async def test_clocks_may_differ_by_the_skew(world, wire):
    await world.start(oidc_clock_skew_ms="2m")
    for token in (world.provider.token(lifetime_s=-60), world.provider.token(nbf=now_s() + 60)):
        assert await principal(opened(world, wire, token)) == "User:alice"


async def test_streams_end_when_their_token_expires_and_go_on_with_the_next(world):
    await world.start(oidc_clock_skew_ms="0")
    tokens = [world.provider.token(lifetime_s=7_200), world.provider.token(lifetime_s=3_600)]

    async def next_token():
        return tokens.pop()

    fixed, renewed = world.dial(world.trust, Token(tokens[-1])), world.dial(world.trust, Token(next_token))
    streams = [channel.open(wire) for channel in (fixed, renewed) for wire in WIRES.values()]
    await asyncio.gather(*map(principal, streams))
    world.let_pass(timedelta(hours=1))
    for stream in streams:
        with refused("expired", Status.UNAVAILABLE):
            await stream.receive()
    for wire in WIRES.values():
        assert await principal(renewed.open(wire)) == "User:alice"
        with refused("expired"):
            await principal(fixed.open(wire))


async def test_a_source_of_bad_tokens_fails_at_once(world, wire):
    await world.start()
    for source, reason in [
        (lambda: world.provider.token(aud="other"), "another audience"),
        (lambda: {}["access_token"], "no token: KeyError"),
        ("two\nlines", "not a JWT"),
    ]:
        with refused(reason):
            await principal(world.dial(world.trust, Token(source)).open(wire))


async def test_rotated_keys_are_fetched_and_withdrawn_ones_end_their_streams(world, wire, tmp_path):
    (tmp_path / "own").write_text("own-token\n")
    online = world.enter_context(world.provider.online(world.authority))
    await world.start(**online, oidc_jwks_token_file=str(tmp_path / "own"))
    old = opened(world, wire, world.provider.token())
    await principal(old)
    await principal(opened(world, wire, world.provider.token("bob")))
    assert world.provider.requests == ["Bearer own-token"]
    world.provider.rotate(keep_old=False)
    assert await principal(opened(world, wire, world.provider.token())) == "User:alice"
    with refused("withdrawn the key"):
        await old.receive()


async def test_cached_keys_outlast_an_outage_of_the_provider(world, wire, caplog):
    await world.start(**world.enter_context(world.provider.online(world.authority)))
    await principal(opened(world, wire, world.provider.token()))
    by_known_key = world.provider.token("bob")
    world.provider.is_down = True
    world.provider.rotate()
    by_new_key = world.dial(world.trust, Token(world.provider.token()))
    with refused("cannot load the token provider's keys", Status.UNAVAILABLE):
        await principal(by_new_key.open(wire))
    assert "HTTP status 503" in caplog.text
    assert await principal(opened(world, wire, by_known_key)) == "User:bob"
    world.provider.is_down = False
    assert await principal_after_retries(by_new_key, wire) == "User:alice"


async def test_a_server_starts_and_serves_others_while_the_provider_is_down(world, wire):
    with world.provider.online(world.authority) as gone:
        await world.start(**gone)
    with refused("JWKS", Status.UNAVAILABLE):
        await principal(opened(world, wire, world.provider.token()))
    assert await principal(world.dial(world.certified("bob")).open(wire)) == "User:bob"


@pytest.mark.parametrize(
    "text", ["", "[]", '{"keys": [1, {"kty": "RSA"}]}', '{"keys": [{"kty": "oct", "k": "AA"}]}']
)
async def test_a_file_without_public_keys_keeps_a_server_from_starting(world, text):
    world.provider.jwks_file.write_text(text)
    with pytest.raises(InvalidSettingError, match=r"jwks\.json cannot be used"):
        await world.start()


async def test_a_server_that_was_idle_does_not_trust_a_key_that_was_withdrawn_meanwhile(world):
    clock = ManualClock()
    tokens = Tokens(world.settings(), clock)
    world.callback(tokens.close)
    for is_cached in (False, True):
        token = world.provider.token()
        if is_cached:
            await tokens.identify(token)
        world.provider.rotate(keep_old=False)
        clock.now_s += 3_600
        with pytest.raises(RefusedError, match=r"does not list|withdrawn"):
            raise RefusedError((await tokens.identify(token)).lapse(clock.now_ms()))


async def test_a_key_of_the_algorithm_none_is_left_out_and_the_others_work(world, wire):
    (key,) = json.loads(world.provider.jwks_file.read_text())["keys"]
    world.provider.jwks_file.write_text(json.dumps({"keys": [key | {"kid": "open", "alg": "none"}, key]}))
    await world.start()
    assert await principal(opened(world, wire, world.provider.token())) == "User:alice"
    with refused("does not list"):
        await principal(opened(world, wire, jwt.encode({"sub": "alice"}, None, "none", {"kid": "open"})))


async def test_keys_are_chosen_as_rfc_7517_says(world):
    keys = {"RS": rsa.generate_private_key(65537, 2048), "ES": ec.generate_private_key(ec.SECP256R1())}
    keys["PS"] = keys["RS"]
    of_rsa = RSAAlgorithm.to_jwk(keys["RS"].public_key(), as_dict=True)
    of_ec = ECAlgorithm.to_jwk(keys["ES"].public_key(), as_dict=True)
    (other,) = json.loads(world.provider.jwks_file.read_text())["keys"]
    ignored = [{"kty": "AKP", "kid": "a"}, {"kty": "EC", "crv": "P-256"}, {"kty": "RSA", "n": 1}, {"kty": []}]
    claims = jwt.decode(world.provider.token(), options={"verify_signature": False})
    for listed, algorithm, key_id, is_accepted in [
        ([of_rsa | {"kid": "a"}], "RS512", "a", True),
        ([of_rsa | {"kid": "a"}], "PS256", None, True),
        ([of_rsa], "RS256", "a", True),
        ([of_ec | {"kid": "a"}, of_rsa | {"kid": "a"}], "ES256", "a", True),
        ([of_ec | {"kid": "a"}, other | {"kid": "a"}], "ES256", "a", True),
        ([of_ec | {"use": "sig", "key_ops": ["verify"]}], "ES256", None, True),
        ([of_ec | {"kid": "a"}], "ES256", "b", False),
        ([of_rsa | {"alg": "RS256"}], "PS256", None, False),
        ([of_rsa | {"alg": "RSA-OAEP"}], "RS256", None, False),
        ([of_ec | {"use": "enc"}], "ES256", None, False),
        ([of_ec | {"key_ops": ["deriveKey"]}], "ES256", None, False),
    ]:
        world.provider.jwks_file.write_text(json.dumps({"keys": [*ignored, other, *listed]}))
        tokens = Tokens(world.settings(), world.clock)
        token = jwt.encode(claims, keys[algorithm[:2]], algorithm, {"kid": key_id} if key_id else {})
        with nullcontext() if is_accepted else pytest.raises(RefusedError):
            assert not (await tokens.identify(token)).lapse(world.clock.now_ms())


async def test_a_new_key_with_the_id_of_the_old_one_is_loaded(world, wire):
    await world.start()
    await principal(opened(world, wire, world.provider.token()))
    world.provider._generation -= 1
    world.provider.rotate(keep_old=False)
    assert await principal(opened(world, wire, world.provider.token())) == "User:alice"


@pytest.mark.parametrize(
    ("changes", "reason"),
    [({}, ""), ({"issuer": "other"}, "for the issuer 'other'"), ({"jwks_uri": "/keys"}, "no https URL")],
)
async def test_the_keys_are_discovered_from_the_issuer(world, changes, reason, caplog):
    online = world.enter_context(world.provider.online(world.authority))
    issuer = online["oidc_jwks"].replace("/keys", "/realm/")
    world.provider.discovery = {"issuer": issuer, "jwks_uri": online["oidc_jwks"]} | changes
    await world.start(**online | {"oidc_jwks": "", "oidc_issuer": issuer})
    with refused("JWKS", Status.UNAVAILABLE) if reason else nullcontext():
        assert await principal(opened(world, WIRES["grpc"], world.provider.token(iss=issuer))) == "User:alice"
    assert reason in caplog.text
