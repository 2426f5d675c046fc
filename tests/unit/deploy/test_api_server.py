"""The chart's programs reach the API server that a pod is told of, and trust its CA on every Python."""

import json
import runpy
import ssl
import threading
from datetime import UTC, datetime, timedelta
from http.server import BaseHTTPRequestHandler, HTTPServer
from ipaddress import ip_address
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from streamkeep_chart import kubernetes
from streamkeep_chart.plan import JobError

NODE = {"metadata": {"labels": {"topology.kubernetes.io/zone": "north"}}}
READ_ZONE = Path(kubernetes.__file__).parents[1] / "read_zone.py"


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(json.dumps(NODE).encode())


def certificate(name, key, ca_key, extension):
    subject, issuer = (x509.Name.from_rfc4514_string(f"CN={each}") for each in (name, "ca"))
    now, day = datetime.now(UTC), timedelta(days=1)
    builder = x509.CertificateBuilder(issuer, subject, key.public_key(), 1 + len(name), now - day, now + day)
    signed = builder.add_extension(extension, critical=False).sign(ca_key, hashes.SHA256())
    return signed.public_bytes(Encoding.PEM)


def write_ca(folder):
    """It has no key usage, like the CA of MicroK8s."""
    key = ec.generate_private_key(ec.SECP256R1())
    (folder / "ca.crt").write_bytes(certificate("ca", key, key, x509.BasicConstraints(True, None)))
    return key


@pytest.fixture
def account(tmp_path, monkeypatch):
    key, names = ec.generate_private_key(ec.SECP256R1()), [x509.IPAddress(ip_address("127.0.0.1"))]
    pem = certificate("api", key, write_ca(tmp_path), x509.SubjectAlternativeName(names))
    (tmp_path / "api.pem").write_bytes(
        pem + key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
    )
    (tmp_path / "token").write_text("token")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "api.pem")
    default = ssl.create_default_context

    def as_from_python_3_13(**options):
        strict = default(**options)
        strict.verify_flags |= ssl.VERIFY_X509_STRICT
        return strict

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        server.socket = context.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, args=[0.01], daemon=True).start()
        monkeypatch.setattr(ssl, "create_default_context", as_from_python_3_13)
        monkeypatch.setattr(kubernetes, "ACCOUNT", tmp_path)
        # A proxy is configured, with an exception only for the names of services. This one cannot connect.
        monkeypatch.setenv("https_proxy", f"http://127.0.0.1:{server.server_port}")
        monkeypatch.setenv("no_proxy", ".svc")
        monkeypatch.setenv("KUBERNETES_SERVICE_HOST", "127.0.0.1")
        monkeypatch.setenv("KUBERNETES_SERVICE_PORT", str(server.server_port))
        yield tmp_path
        server.shutdown()


def test_a_job_trusts_a_ca_without_key_usage_and_no_other(account):
    assert kubernetes.ApiServer("web").get("secrets", "a") == NODE
    write_ca(account)
    with pytest.raises(JobError, match="CERTIFICATE_VERIFY_FAILED"):
        kubernetes.ApiServer("web").get("secrets", "a")


def test_a_broker_reads_its_zone_with_such_a_ca(account, monkeypatch):
    main = runpy.run_path(str(READ_ZONE))["main"]
    monkeypatch.setitem(main.__globals__, "ACCOUNT", account)
    monkeypatch.setenv("NODE_NAME", "node")
    main(account / "zone")
    assert (account / "zone").read_text() == "north"
