"""The server's side of SCRAM, and the verifiers that the coordinator stores."""

import hashlib
import hmac
from base64 import b64encode

import pytest
from scramp import ScramClient

from streamkeep_common.errors import InvalidRequestError
from streamkeep_common.image import ClusterImage, ScramVerifier
from streamkeep_common.security.scram import MECHANISM, SHA_512, ServerExchange, is_password_of, make_verifier
from streamkeep_coordinator.metadata.access import alter_user
from streamkeep_proto.v1.authorization_pb2 import AlterUserRequest

VERIFIER = make_verifier("pencil")


@pytest.mark.parametrize(("mechanism", "verifier"), [(MECHANISM, VERIFIER), (SHA_512, VERIFIER.sha512)])
def test_an_independent_client_and_the_server_authenticate_each_other(mechanism, verifier):
    client = ScramClient([mechanism], "a,b=c", "pencil")
    first = client.get_client_first()
    exchange = ServerExchange(mechanism, first, {"a,b=c": verifier}.get)
    client.set_server_first(exchange.challenge)
    proof = client.get_client_final()

    client.set_server_final(exchange.verify(proof))
    assert ServerExchange(mechanism, first, lambda _: verifier).verify(proof) is None


@pytest.mark.parametrize(
    ("signed", "is_accepted"),
    [
        ("c=biws,r={}", True),
        ("c=biws,r=abc{}", True),
        ("c=biws,r={},extension=1", True),
        ("c=biws,r=other{}", False),
        ("c=biws,r={}x", False),
        ("c=biws,r=abc", False),
        ("c=eSws,r={}", False),
    ],
)
def test_a_valid_proof_counts_only_with_this_exchanges_nonce_and_header(signed, is_accepted):
    exchange = ServerExchange(MECHANISM, "n,,n=alice,r=abc", lambda _: VERIFIER)
    signed = signed.format(exchange.challenge.split(",")[0].removeprefix("r="))
    salted = hashlib.pbkdf2_hmac("sha256", b"pencil", VERIFIER.salt, VERIFIER.iterations)
    key = hmac.digest(salted, b"Client Key", "sha256")
    signature = hmac.digest(
        VERIFIER.stored_key, f"n=alice,r=abc,{exchange.challenge},{signed}".encode(), "sha256"
    )
    proof = b64encode(bytes(a ^ b for a, b in zip(key, signature, strict=True))).decode()

    assert (exchange.verify(f"{signed},p={proof}") is not None) == is_accepted


def test_only_the_password_matches_its_verifier():
    assert [is_password_of(VERIFIER, each) for each in ("pencil", "Pencil", "", "\a")] == [True, *3 * [False]]


def stored(verifier):
    request = AlterUserRequest(user=verifier.to_record("alice"), create=True)
    (record,) = alter_user(ClusterImage(), request).records
    return ScramVerifier.from_record(record.user)


def test_the_sha_512_verifier_is_stored_too():
    assert stored(VERIFIER) == VERIFIER


@pytest.mark.parametrize("weakness", [{"iterations": 1}, {"salt": b"x"}, {"stored_key": bytes(32)}])
def test_a_weak_sha_512_verifier_is_refused(weakness):
    with pytest.raises(InvalidRequestError):
        stored(VERIFIER._replace(sha512=VERIFIER.sha512._replace(**weakness)))
