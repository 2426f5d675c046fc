"""TLS and client certificates, on both wires."""

import asyncio
import shutil
from dataclasses import replace
from datetime import timedelta

import pytest
from cryptography import x509

from streamkeep import Password, Tls
from streamkeep_common import methods
from streamkeep_common.record_network import RecordNetwork
from streamkeep_common.seams import Status
from streamkeep_local.certificates import LOOPBACK, Authority
from streamkeep_proto.v1.authentication_pb2 import WhoAmIRequest
from tests.integration.security.world import PASSWORD, WIRES, principal, principal_after_retries, refused
from tests.support.ports import reserve_port


async def test_a_certificate_names_the_caller(world, wire):
    await world.start()
    stream = world.dial(world.certified("alice"), client_id="kasse\nü").open(wire)
    assert await principal(stream, padding=3_000_000) == "User:alice"
    (caller,) = world.callers
    assert (caller.host, caller.mechanism, caller.client_id) == ("127.0.0.1", "certificate", "kasse\nü")
    assert (stream.received_bytes > 0) == (wire is WIRES["records"])


@pytest.mark.parametrize(
    ("rule", "name"),
    [
        ("subject", "CN=alice"),
        ("dns", "a.test"),
        (r"dns:b\..*", "b.test"),
        ("uri:spiffe://test/(.+)", "shop"),
    ],
)
async def test_a_rule_chooses_the_name(world, rule, name):
    await world.start(certificate_principal=rule)
    names = [
        x509.DNSName("a.test"),
        x509.DNSName("b.test"),
        x509.UniformResourceIdentifier("spiffe://test/shop"),
    ]
    channel = world.dial(world.certified("alice", names=names))
    assert (await channel.call(methods.WHO_AM_I, WhoAmIRequest(), timeout_s=30)).principal == f"User:{name}"


async def test_a_certificate_that_does_not_fit_the_rule_is_refused(world, wire):
    await world.start(certificate_principal="email")
    with refused("has no email that matches"):
        await principal_after_retries(world.dial(world.certified("alice")), wire)


async def test_bad_client_certificates_are_told_why(world, wire, tmp_path):
    await world.start()
    for tls, reason in [
        (world.trust, "gave no credentials: this listener accepts a client certificate or a user"),
        (world.certified("alice", Authority(tmp_path / "other")), "does not trust the authority"),
        (world.certified("bob", lifetime=timedelta(hours=-1)), "certificate, which has expired"),
        (world.certified("ANONYMOUS"), "is not a valid principal name"),
    ]:
        with refused(reason):
            await principal_after_retries(world.dial(tls), wire)
    assert not world.callers
    assert ("127.0.0.1", "", "TLS failed: certificate has expired") in world.refusals


async def test_a_required_certificate_is_required_beside_a_password(world, wire):
    await world.start(tls_client_certificate="required")
    bob = Password("bob", PASSWORD)
    with refused("requires a client certificate"):
        await principal_after_retries(world.dial(world.trust, bob), wire)
    assert await principal_after_retries(world.dial(world.certified("machine"), bob), wire) == "User:bob"


async def test_a_client_refuses_bad_server_certificates(world, wire, tmp_path):
    await world.start()
    for tls in (Tls(ca_file=Authority(tmp_path / "other").ca_file), Tls()):
        with refused("is not trusted: .*(issuer|self.signed)"):
            await principal_after_retries(world.dial(tls), wire)
    world.authority.issue("broker", names=[x509.DNSName("elsewhere.test")])
    await world.start()
    with refused("not valid for '127.0.0.1'"):
        await principal_after_retries(world.dial(world.trust), wire)
    world.authority.issue("broker", names=LOOPBACK, lifetime=timedelta(hours=-1))
    await world.start()
    with refused("is not trusted: certificate has expired"):
        await principal_after_retries(world.dial(world.trust), wire)


async def test_a_server_name_is_checked_in_place_of_the_host(world, wire):
    world.authority.issue("broker", names=[x509.DNSName("streamkeep")])
    await world.start()
    alice = world.certified("alice")
    stream = world.dial(replace(alice, server_name="streamkeep")).open(wire)
    assert await principal(stream) == "User:alice"
    assert (stream.received_bytes > 0) == (wire is WIRES["records"])
    with refused("not valid for 'other'"):
        await principal_after_retries(world.dial(replace(alice, server_name="other")), wire)


async def test_a_plaintext_client_is_told_that_tls_is_required(world, wire):
    await world.start(authentication="certificate,anonymous")
    with refused("requires TLS, and the client connected in plaintext"):
        await principal_after_retries(world.dial(None), wire)
    assert not world.callers


async def test_a_tls_client_never_falls_back_to_plaintext(world, wire):
    await world.start(
        tls_mode="off", authentication="anonymous", broker_principals="", coordinator_principals=""
    )
    with refused("does not speak TLS"):
        await principal_after_retries(world.dial(world.trust), wire)
    assert not world.callers
    assert await principal_after_retries(world.dial(None, client_id="old"), wire) == "User:ANONYMOUS"
    assert world.callers[0].client_id == "old"


async def test_records_stay_encrypted_when_their_port_cannot_be_reached(world):
    closed_port = reserve_port()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(RecordNetwork, "advertised_port", lambda *_: closed_port)
        await world.start(tls_mode="prefer", authentication="certificate,anonymous")
    assert await principal(world.dial(world.certified("alice")).open(WIRES["records"])) == "User:alice"
    assert world.callers[0].connection.is_tls


async def test_streams_end_when_their_certificate_expires_and_go_on_with_a_renewed_one(world):
    await world.start()
    files = {name: world.certified(name, lifetime=timedelta(hours=1)) for name in ("renewed", "forgotten")}
    channels = {(name, wire): world.dial(tls) for name, tls in files.items() for wire in WIRES.values()}
    streams = {(name, wire): channel.open(wire) for (name, wire), channel in channels.items()}
    await asyncio.gather(*map(principal, streams.values()))
    world.certified("renewed")
    world.let_pass(timedelta(hours=1))
    for wire in WIRES.values():
        with refused("have expired"):
            await streams["forgotten", wire].receive()
        with refused("has expired"):
            await principal_after_retries(channels["forgotten", wire], wire)
        with refused("have expired", Status.UNAVAILABLE):
            await streams["renewed", wire].receive()
        assert await principal(channels["renewed", wire].open(wire)) == "User:renewed"


async def test_new_files_are_used_without_dropping_anybody(world, wire, tmp_path, caplog):
    await world.start()
    alice = world.certified("alice")
    connected = world.dial(alice).open(wire)
    await principal(connected)
    successor = Authority(tmp_path / "successor")
    certificate, key = successor.issue("broker", names=LOOPBACK)

    shutil.copy(certificate, world.certificate_file)
    assert await principal_after_retries(world.dial(alice), wire) == "User:alice"
    assert "the previous TLS files stay in use" in caplog.text

    shutil.copy(key, world.key_file)
    shutil.copy(successor.ca_file, world.authority.ca_file)
    assert await principal_after_retries(world.dial(world.certified("bob", successor)), wire) == "User:bob"
    assert await principal(connected) == "User:alice"


async def test_unusable_files_keep_a_server_from_starting(world):
    for setting, path, reason in [
        ("tls_key_file", "missing.key", "cannot read the TLS file missing.key"),
        ("tls_key_file", world.certified("alice").key_file, "are not a PEM certificate and its key"),
        ("tls_ca_file", world.key_file, "contains no PEM certificate"),
    ]:
        with pytest.raises(OSError, match=reason):
            await world.start(**{setting: str(path)})
