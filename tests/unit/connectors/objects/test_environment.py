"""The `objects` sink's own settings win over the worker's environment. All servers are stand-ins."""

import os
import threading
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from streamkeep.connect.connectors.objects.sink import Bucket

S3 = {"region": "us-east-1", "access_key_id": "own", "secret_access_key": "test"}
AZURE = {"account_name": "own", "account_key": "dGVzdA=="}


@contextmanager
def stand_in():
    uploads = []

    class Handler(BaseHTTPRequestHandler):
        def do_PUT(self):
            self.rfile.read(int(self.headers["Content-Length"]))
            uploads.append({"path": self.path, **{name.lower(): text for name, text in self.headers.items()}})
            self.send_response(200)
            self.send_header("ETag", '"1"')
            self.send_header("Content-Length", "0")
            self.end_headers()

        def log_message(self, *_):
            pass

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=[0.01], daemon=True).start()
        yield f"http://127.0.0.1:{server.server_port}", uploads
        server.shutdown()


@pytest.fixture
def elsewhere(monkeypatch):
    """The uploads to the server that the environment names."""
    for name in list(os.environ):
        if name.startswith(("AWS_", "AZURE_")) or name.lower().endswith("_proxy"):
            monkeypatch.delenv(name)
    with stand_in() as (url, uploads):
        for name in ("AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AZURE_ENDPOINT", "AZURITE_BLOB_STORAGE_URL"):
            monkeypatch.setenv(name, url)
        for name in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"):
            monkeypatch.setenv(name, "worker")
        monkeypatch.setenv("AZURE_STORAGE_USE_EMULATOR", "true")
        yield uploads


@pytest.mark.parametrize(
    ("url", "option", "keys"),
    [
        ("s3://lake/orders", "endpoint", S3),
        ("s3://lake/orders", "aws_endpoint_url", S3),
        ("az://lake/orders", "endpoint", AZURE),
    ],
)
async def test_uploads_go_to_the_sinks_endpoint_with_the_sinks_key(elsewhere, url, option, keys):
    with stand_in() as (endpoint, uploads):
        await Bucket(url, {option: endpoint, **keys}).create("part-0.jsonl", b"{}\n")
    (headers,) = uploads
    assert not elsewhere
    assert "own" in headers["authorization"] and "worker" not in str(headers)


async def test_the_environment_supplies_what_the_sink_leaves_out(elsewhere):
    options = {**S3, "access_key_id": "worker", "allow_http": True}
    await Bucket("s3://lake/orders", options).create("part-0.jsonl", b"{}\n")
    assert [each["x-amz-security-token"] for each in elsewhere] == ["worker"]


@pytest.mark.parametrize("prefix", ["", "/a/b/", "/a%20b/é", "/50%25"])
async def test_an_objects_path_is_the_same_with_either_source_of_the_endpoint(elsewhere, prefix):
    await Bucket(f"s3://lake{prefix}", {**S3, "allow_http": True}).create("part-0.jsonl", b"")
    with stand_in() as (endpoint, uploads):
        await Bucket(f"s3://lake{prefix}", {**S3, "endpoint": endpoint}).create("part-0.jsonl", b"")
    assert uploads[0]["path"] == elsewhere[0]["path"]
