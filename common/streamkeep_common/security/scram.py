"""Creates SCRAM password verifiers, and runs the server side of a SCRAM login (RFC 5802, RFC 7677).

The scramp library is an optional dependency, so it is imported when first needed. Its server class is not
used, because it rejects messages that Kafka accepts; see `ServerExchange.verify`.
"""

from __future__ import annotations

import hashlib
import hmac
import re
import secrets
from base64 import b64decode, b64encode
from collections.abc import Callable
from types import ModuleType
from typing import Final

from streamkeep_common.image import ScramVerifier
from streamkeep_common.image.access import SCRAM_SHA_256, SCRAM_SHA_512
from streamkeep_common.security.identity import RefusedError

MECHANISM: Final = SCRAM_SHA_256
SHA_512: Final = SCRAM_SHA_512
"""The SDK uses this mechanism only for a user who has no SCRAM-SHA-256 credential."""
HASHES: Final = {MECHANISM: "sha256", SHA_512: "sha512"}
ITERATIONS: Final = 4_096
"""The SCRAM iteration count, as in Kafka and PostgreSQL.

A higher count would block a client's event loop for longer at each login.
"""
MAX_MESSAGE_CHARACTERS: Final = 1_024

_NAME: Final = r"(?:[^\x00,=]|=2C|=3D)+"
_NONCE: Final = r"[!-+\--~]+"
_EXTENSIONS: Final = r"(?:,[A-Za-z]+=[^\x00,]*)*"
_CLIENT_FIRST: Final = re.compile(
    rf"(?P<header>[ny],(?:a=(?P<acts_as>{_NAME}))?,)"
    rf"(?P<bare>n=(?P<user>{_NAME}),r=(?P<nonce>{_NONCE}){_EXTENSIONS})"
)
_CLIENT_FINAL: Final = re.compile(
    rf"(?P<signed>c=(?P<header>[^,]+),r=(?P<nonce>{_NONCE}){_EXTENSIONS}),"
    r"p=(?P<proof>(?:[A-Za-z0-9+/]{4})*(?:[A-Za-z0-9+/]{2}==|[A-Za-z0-9+/]{3}=)?)"
)


def library() -> ModuleType:
    """Import scramp. Raises ImportError, which says what to install."""
    try:
        import scramp
    except ImportError:
        raise ImportError("passwords need Streamkeep's extra `scram`: pip install scramp") from None
    module: ModuleType = scramp
    return module


def make_verifier(password: str) -> ScramVerifier:
    """Create a password's SCRAM-SHA-256 and SCRAM-SHA-512 verifiers.

    Raises ValueError if the password is not valid for SCRAM.
    """
    return _derive(MECHANISM, password)._replace(sha512=_derive(SHA_512, password))


def verifier_of_salted(mechanism: str, salted_password: bytes, salt: bytes, iterations: int) -> ScramVerifier:
    """Return the verifier of a password that a client has already salted (RFC 5802, section 3)."""
    name = HASHES[mechanism]
    stored_key = hashlib.new(name, hmac.digest(salted_password, b"Client Key", name)).digest()
    return ScramVerifier(salt, iterations, stored_key, hmac.digest(salted_password, b"Server Key", name))


def is_password_of(verifier: ScramVerifier, password: str, mechanism: str = MECHANISM) -> bool:
    """Return whether the verifier was made from this password. This takes milliseconds of CPU time."""
    try:
        derived = _derive(mechanism, password, verifier.iterations, verifier.salt)
    except ValueError:
        return False
    return hmac.compare_digest(derived.stored_key, verifier.stored_key)


def _derive(
    mechanism: str, password: str, iterations: int = ITERATIONS, salt: bytes | None = None
) -> ScramVerifier:
    scramp = library()
    if not password:
        raise ValueError("the password is empty")
    try:
        made = scramp.ScramMechanism(mechanism).make_auth_info(password, iterations, salt)
    except scramp.ScramException as error:
        raise ValueError(f"the password cannot be used: {error.args[0]}") from None
    return ScramVerifier(made[0], iterations, made[1], made[2])


class ServerExchange:
    """The server side of one SCRAM login, without channel binding.

    Create it with the client's first message and a function, `find`, that looks up a user's stored
    credentials. A malformed message raises RefusedError.
    """

    def __init__(self, mechanism: str, client_first: str, find: Callable[[str], ScramVerifier]) -> None:
        first = _CLIENT_FIRST.fullmatch(client_first) if len(client_first) <= MAX_MESSAGE_CHARACTERS else None
        if first is None:
            raise RefusedError("the first SCRAM message is malformed, or asks for channel binding")
        self.mechanism = mechanism
        self.user = first["user"].replace("=2C", ",").replace("=3D", "=")
        if first["acts_as"] not in (None, first["user"]):
            raise RefusedError("the authorization id must be empty or equal to the user name", self.user)
        self.verifier = find(self.user)
        self._first = first
        self._nonce = first["nonce"] + secrets.token_hex(16)
        self.challenge = f"r={self._nonce},s={_base64(self.verifier.salt)},i={self.verifier.iterations}"

    def verify(self, client_final: str) -> str | None:
        """Check the client's final SCRAM message, and return the server's reply, or None if the check fails.

        Like Kafka, this accepts the nonce of librdkafka before 2.6.1, which repeats the client's nonce in
        front of the combined client and server nonce.
        """
        first, hash_name = self._first, HASHES[self.mechanism]
        final = _CLIENT_FINAL.fullmatch(client_final) if len(client_final) <= MAX_MESSAGE_CHARACTERS else None
        if final is None or final["header"] != _base64(first["header"].encode()):
            return None
        if final["nonce"] not in (self._nonce, first["nonce"] + self._nonce):
            return None
        signed = f"{first['bare']},{self.challenge},{final['signed']}".encode()
        proof, signature = b64decode(final["proof"]), hmac.digest(self.verifier.stored_key, signed, hash_name)
        if len(proof) != len(signature):
            return None
        client_key = bytes(a ^ b for a, b in zip(proof, signature, strict=True))
        if not hmac.compare_digest(hashlib.new(hash_name, client_key).digest(), self.verifier.stored_key):
            return None
        return f"v={_base64(hmac.digest(self.verifier.server_key, signed, hash_name))}"


def _base64(data: bytes) -> str:
    return b64encode(data).decode()
