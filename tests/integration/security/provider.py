"""An OpenID provider: signs tokens, and publishes its keys in a file and over https on loopback."""

import json
import ssl
import threading
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer

import jwt
from cryptography.hazmat.primitives.asymmetric import ec, rsa

from streamkeep_common.seams.real.clock import RealClock
from streamkeep_local.certificates import LOOPBACK

ISSUER = "https://issuer.test"
AUDIENCE = "streamkeep"


def now_s():
    return RealClock().now_ms() // 1000


class Provider:
    def __init__(self, folder):
        self.jwks_file = folder / "jwks.json"
        self.settings = {
            "oidc_issuer": ISSUER,
            "oidc_audience": AUDIENCE,
            "oidc_jwks": str(self.jwks_file),
            "oidc_principal_prefix": "",
        }
        self.is_down = False
        self.discovery = {}
        self.requests = []
        """The Authorization header of each."""
        self._published = []
        self._generation = 0
        self.rotate()

    def rotate(self, algorithm="ES256", *, keep_old=True):
        self._generation += 1
        self._algorithm, self.key_id = algorithm, f"key-{self._generation}"
        is_rsa = algorithm == "RS256"
        self._key = (
            rsa.generate_private_key(65537, 2048) if is_rsa else ec.generate_private_key(ec.SECP256R1())
        )
        public = jwt.get_algorithm_by_name(algorithm).to_jwk(self._key.public_key(), as_dict=True)
        self._published = [*(self._published if keep_old else ()), {**public, "kid": self.key_id}]
        self.jwks_file.write_text(json.dumps({"keys": self._published}))

    def token(self, subject="alice", *, lifetime_s=600, **claims):
        """A claim that is None is left out."""
        claims = {"iss": ISSUER, "aud": AUDIENCE, "sub": subject, "exp": now_s() + lifetime_s, **claims}
        given = {name: value for name, value in claims.items() if value is not None}
        return jwt.encode(given, self._key, self._algorithm, {"kid": self.key_id})

    @contextmanager
    def online(self, authority):
        """Gives the settings with which servers fetch the keys."""
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(*authority.issue("provider", names=LOOPBACK))
        with HTTPServer(("127.0.0.1", 0), _KeysHandler) as server:
            server.socket, server.provider = context.wrap_socket(server.socket, server_side=True), self
            threading.Thread(target=server.serve_forever, args=(0.01,)).start()
            try:
                url = f"https://127.0.0.1:{server.server_port}/keys"
                yield {"oidc_jwks": url, "oidc_jwks_ca_file": str(authority.ca_file)}
            finally:
                server.shutdown()


class _KeysHandler(BaseHTTPRequestHandler):
    def do_GET(self):
        provider = self.server.provider
        body = provider.jwks_file.read_bytes()
        if self.path == "/realm/.well-known/openid-configuration":
            body = json.dumps(provider.discovery).encode()
        self.send_response_only(503 if provider.is_down else 200)
        self.send_header("Content-Length", str(len(body)))
        provider.requests.append(self.headers["Authorization"])
        self.end_headers()
        if not provider.is_down:
            self.wfile.write(body)
