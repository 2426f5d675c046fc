"""Replaced TLS files are used if both TLS libraries can work with them, and only then."""

import codecs
from datetime import UTC, datetime, timedelta
from itertools import permutations

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed448, ed25519, padding, rsa
from cryptography.x509.oid import ExtendedKeyUsageOID

from streamkeep import Password, Token
from streamkeep_common.seams.real.clock import RealClock
from streamkeep_common.seams.tls import contexts
from streamkeep_common.seams.tls.contexts import TlsContexts
from streamkeep_common.seams.tls.pem import certificates_in
from streamkeep_local.certificates import LOOPBACK, Authority
from tests.integration.security.world import WIRES, principal, refused

PEM = serialization.Encoding.PEM


def signed(authority, subject, public_key, days, extensions):
    issuer = x509.load_pem_x509_certificate(authority.ca_file.read_bytes()).subject
    start, end = (datetime.now(UTC) + timedelta(each) for each in days)
    draft = x509.CertificateBuilder(issuer, subject, public_key, x509.random_serial_number(), start, end)
    for extension in extensions:
        draft = draft.add_extension(extension, critical=False)
    return draft.sign(authority._key, hashes.SHA256()).public_bytes(PEM)


def version_of(authority, days):
    """The CA's certificate with other dates."""
    ca = x509.load_pem_x509_certificate(authority.ca_file.read_bytes())
    return signed(authority, ca.subject, ca.public_key(), days, [each.value for each in ca.extensions])


def reissue(world, name, *, key=None, days=(-1, 30), names=LOOPBACK, usage=None, authority=None):
    key = key or ec.generate_private_key(ec.SECP256R1())
    extensions = [x509.SubjectAlternativeName(names), *([x509.ExtendedKeyUsage([usage])] if usage else [])]
    subject = x509.Name.from_rfc4514_string(f"CN={name}")
    file = world.certificate_file.with_stem(name)
    file.write_bytes(signed(authority or world.authority, subject, key.public_key(), days, extensions))
    file.with_suffix(".key").write_bytes(
        key.private_bytes(PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    )


async def assert_connects(world, tls):
    for wire in WIRES.values():
        assert await principal(world.dial(tls).open(wire)) == "User:alice"


def sample(world, name, **labels):
    world.metrics.render()
    return world.metrics._registry.get_sample_value(f"streamkeep_{name}", {"listener": "default", **labels})


def days_left(world, kind):
    expires_s = sample(world, "tls_certificate_expiry_timestamp_seconds", kind=kind)
    return round((expires_s - world.clock.now_ms() / 1_000) / 86_400)


async def test_a_ca_file_may_hold_other_versions_of_the_ca_in_any_order(world):
    alice = world.certified("alice")
    versions = [version_of(world.authority, days) for days in ((-9, -1), (-1, 9), (1, 99))]
    await world.start()
    for order in permutations(versions):
        world.authority.ca_file.write_bytes(b"".join(order))
        await assert_connects(world, alice)
        assert days_left(world, "ca") == 9


async def test_files_may_have_a_byte_order_mark_comments_and_windows_line_ends(world):
    alice = world.certified("alice")
    for file in (alice.ca_file, alice.certificate_file, alice.key_file):
        file.write_bytes(codecs.BOM_UTF8 + file.read_bytes().replace(b"\n", b"\r\n") + "# é\r\n".encode())
    await world.start()
    await assert_connects(world, alice)


async def test_an_unusable_certificate_does_not_replace_a_servers_working_one(world, tmp_path, caplog):
    await world.start()
    alice = world.certified("alice")
    for options, reason in [
        ({"days": (-9, -1)}, "expired at"),
        ({"days": (1, 9)}, "is not valid before"),
        ({"key": ed25519.Ed25519PrivateKey.generate()}, "type Ed25519"),
        ({"key": ec.generate_private_key(ec.SECP521R1())}, "type P-521"),
        ({"key": ec.generate_private_key(ec.SECP256K1())}, "type unknown"),
        ({"names": [x509.DNSName("elsewhere.test")]}, "does not name this server"),
        ({"usage": ExtendedKeyUsageOID.CLIENT_AUTH}, "cannot be used by a server"),
        ({"usage": ExtendedKeyUsageOID.SERVER_AUTH}, "cannot be used by a client"),
        ({"authority": Authority(tmp_path / "other")}, "is not trusted by"),
    ]:
        reissue(world, "broker", **options)
        await assert_connects(world, alice)
        assert reason in caplog.text
        assert reason in world.listeners.tls_problems()["tls_certificate_file"]
        assert (sample(world, "tls_files_rejected"), days_left(world, "certificate")) == (1, 3_650)
    for key in (ec.generate_private_key(ec.SECP384R1()), rsa.generate_private_key(65537, 2048)):
        reissue(world, "broker", key=key)
        await assert_connects(world, alice)
        assert (sample(world, "tls_files_rejected"), days_left(world, "certificate")) == (0, 30)


def test_unusable_files_do_not_replace_a_clients_working_ones(world):
    files = TlsContexts(world.certified("alice"), clock=RealClock())
    working = files.current()
    for options in (
        {"days": (-9, -1)},
        {"key": ed25519.Ed25519PrivateKey.generate()},
        {"usage": ExtendedKeyUsageOID.SERVER_AUTH},
    ):
        reissue(world, "alice", **options)
        assert files.current() is working
    reissue(world, "alice", usage=ExtendedKeyUsageOID.CLIENT_AUTH)
    renewed, ca = files.current(), world.authority.ca_file.read_bytes()
    assert renewed is not working
    for text in (version_of(world.authority, (-9, -1)), ca + ca[:200], b""):
        world.authority.ca_file.write_bytes(text)
        assert files.current() is renewed


def link(name, key, issuer, days=(-1, 30), extensions=(), **signing):
    """`issuer` is a name and its key. Without `extensions`, this is the certificate of a CA."""
    subject = x509.Name.from_rfc4514_string(f"CN={name}")
    start, end = (datetime.now(UTC) + timedelta(each) for each in days)
    issuer_name = x509.Name.from_rfc4514_string(f"CN={issuer[0]}")
    draft = x509.CertificateBuilder(issuer_name, subject, key.public_key(), 1, start, end)
    for extension in extensions or [x509.BasicConstraints(ca=True, path_length=None)]:
        draft = draft.add_extension(extension, critical=False)
    return draft.sign(issuer[1], **{"algorithm": hashes.SHA256()} | signing).public_bytes(PEM)


@pytest.fixture(scope="module")
def chains():
    """A root's certificate, a key, and chains for it, each with whether a server and a client can use it."""
    root, upper, lower = ((name, ec.generate_private_key(ec.SECP256R1())) for name in ("root", "up", "low"))
    by_rsa, by_ed448 = ("up", rsa.generate_private_key(65537, 2048)), ("up", ed448.Ed448PrivateKey.generate())
    key, past = ec.generate_private_key(ec.SECP256R1()), (-9, -1)

    def leaf(issuer, *extensions, **signing):
        names = x509.SubjectAlternativeName(LOOPBACK)
        return link("alice", key, issuer, extensions=[names, *extensions], **signing)

    def pss(salt_bytes):
        scheme = padding.PSS(padding.MGF1(hashes.SHA256()), salt_bytes)
        return leaf(by_rsa, rsa_padding=scheme) + link(*by_rsa, root)

    cases = [
        (leaf(upper) + link(*upper, root) + link(*upper, root, past), True, True),
        (leaf(upper) + link(*upper, root, past) + link(*upper, root), False, True),
        (leaf(upper) + link(*upper, root) + link(*root, root, past), True, True),
        (leaf(lower) + link(*lower, upper) + link(*upper, root, past), False, False),
        (leaf(by_ed448, algorithm=None) + link(*by_ed448, root), False, True),
        (leaf(lower) + link(*lower, by_ed448, algorithm=None) + link(*by_ed448, root), False, True),
        (pss(32), True, True),
        (pss(222), False, True),
        (leaf(by_rsa, algorithm=hashes.SHA3_256()) + link(*by_rsa, root), False, True),
        (leaf(root, x509.KeyUsage(*(bit == 0 for bit in range(9)))), True, True),
        (leaf(root, x509.KeyUsage(*(bit == 4 for bit in range(9)))), False, False),  # key agreement only
    ]
    private = key.private_bytes(PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    return link(*root, root), private, cases


@pytest.mark.parametrize("name", ["broker", "alice"])
async def test_a_chain_is_accepted_if_and_only_if_the_other_side_can_verify_it(world, chains, name):
    root, key, cases = chains
    world.authority.ca_file.write_bytes(world.authority.ca_file.read_bytes() + root)
    await world.start()
    alice, file = world.certified("alice"), world.certificate_file.with_stem(name)
    is_server = name == "broker"
    files = world.listeners._listeners[0].contexts if is_server else TlsContexts(alice, clock=RealClock())
    file.with_suffix(".key").write_bytes(key)
    accepted = []
    for chain, *_ in cases:
        file.write_bytes(chain)
        accepted.append(files.current().certificate == chain)
        if accepted[-1]:
            assert await principal(world.dial(alice).open(WIRES["grpc"])) == "User:alice"
    assert accepted == [by_server if is_server else by_client for _, by_server, by_client in cases]


def test_a_certificate_is_taken_up_when_it_becomes_valid(world, monkeypatch):
    monkeypatch.setattr(contexts, "RETRY_S", 0)
    monkeypatch.setattr("streamkeep_common.seams.tls.faults._shake_hands", lambda *_: None)  # OpenSSL's clock
    files = TlsContexts(world.certified("alice"), clock=world.clock)
    first = files.current()
    reissue(world, "alice", days=(1, 9))
    assert files.current() is first
    world.let_pass(timedelta(days=2))
    assert files.current() is not first


def test_dates_on_both_sides_of_2050_are_read_and_damage_is_skipped(world):
    text = version_of(world.authority, (-9_000, 90_000))
    expected = x509.load_pem_x509_certificate(text)
    lines = text.splitlines(keepends=True)
    damaged = b"".join(b"".join(lines[:count] + lines[-1:]) for count in range(1, len(lines) - 1))
    (found,) = certificates_in(damaged + text)
    assert found.not_before_ms == expected.not_valid_before_utc.timestamp() * 1_000
    assert found.not_after_ms == expected.not_valid_after_utc.timestamp() * 1_000


async def test_refused_logins_are_counted_by_mechanism(world, tmp_path):
    await world.start()
    for mechanism, tls, credentials in [
        ("none", world.trust, None),
        ("scram", world.trust, Password("alice", "wrong")),
        ("oidc", world.trust, Token(world.provider.token(aud="other"))),
        ("certificate", world.certified("ANONYMOUS"), None),
        ("tls", world.certified("alice", Authority(tmp_path / "other")), None),
    ]:
        assert sample(world, "authentication_failures_total", mechanism=mechanism) == 0
        with refused(None):
            await principal(world.dial(tls, credentials).open(WIRES["records"]))
        assert sample(world, "authentication_failures_total", mechanism=mechanism) >= 1
