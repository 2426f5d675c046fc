"""An OpenID provider on loopback, at which a browser logs in by typing a name."""

import json
import secrets
import ssl
import threading
from base64 import b64encode
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qsl, urlencode, urlsplit

from streamkeep_local.certificates import LOOPBACK
from tests.integration.security.provider import AUDIENCE, Provider

CLIENT_SECRET = "known-only-to-the-proxy"
GROUPS = {"ana": ["sales"]}
_FORM = b'<form method="post"><label>Name<input name="user"></label><button>Log in</button></form>'


class Issuer(Provider):
    def __init__(self, folder, port):
        super().__init__(folder)
        self.url = f"https://127.0.0.1:{port}"
        self.grants = {}
        """The user of each code and refresh token."""
        self.issued = []

    def token(self, subject="ana", **claims):
        own = {"iss": self.url, "email": f"{subject}@example.com", "jti": secrets.token_hex(8)}
        return super().token(subject, **{**own, "groups": GROUPS.get(subject, []), **claims})

    def grant(self, user):
        self.grants[code := secrets.token_hex(8)] = user
        return code


@contextmanager
def running_issuer(folder, authority):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(*authority.issue("issuer", names=LOOPBACK))
    with ThreadingHTTPServer(("127.0.0.1", 0), _Handler) as server:
        server.socket = context.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
        server.issuer = Issuer(folder, server.server_port)
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        try:
            yield server.issuer
        finally:
            server.shutdown()


class _Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        issuer = self.server.issuer
        if self.path.startswith("/authorize"):
            self._send(200, _FORM, {"Content-Type": "text/html"})
        elif self.path == "/keys":
            self._send(200, issuer.jwks_file.read_bytes())
        else:
            paths = {"authorization_endpoint": "authorize", "token_endpoint": "token", "jwks_uri": "keys"}
            endpoints = {name: f"{issuer.url}/{path}" for name, path in paths.items()}
            described = {"issuer": issuer.url, "id_token_signing_alg_values_supported": ["ES256"]}
            self._send(200, json.dumps(described | endpoints).encode())

    def do_POST(self):
        issuer = self.server.issuer
        form = dict(parse_qsl(self.rfile.read(int(self.headers["Content-Length"])).decode()))
        if self.path.startswith("/authorize"):
            asked = dict(parse_qsl(urlsplit(self.path).query))
            answer = urlencode({"code": issuer.grant(form["user"]), "state": asked["state"]})
            return self._send(303, b"", {"Location": f"{asked['redirect_uri']}?{answer}"})
        basic = "Basic " + b64encode(f"{AUDIENCE}:{CLIENT_SECRET}".encode()).decode()
        is_client = form.get("client_secret") == CLIENT_SECRET or self.headers["Authorization"] == basic
        user = issuer.grants.get(form.get("code") or form["refresh_token"])
        if not (is_client and user):
            return self._send(400, b'{"error": "invalid_grant"}')
        issuer.issued.append(token := issuer.token(user))
        tokens = {"id_token": token, "access_token": "opaque", "refresh_token": issuer.grant(user)}
        return self._send(200, json.dumps({"token_type": "Bearer", "expires_in": 600, **tokens}).encode())

    def _send(self, status, body, headers=None):
        self.send_response_only(status)
        for name, value in {"Content-Type": "application/json", **(headers or {})}.items():
            self.send_header(name, value)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)
