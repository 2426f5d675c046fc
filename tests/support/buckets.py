"""What every test that opens an object store uses, so that it can reach only a server of its own."""

import os
import threading
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import urlsplit

import pytest

from streamkeep_common.seams.buckets.opening import open_bucket


def cloud_variables():
    """The variables through which a developer's own account, or a proxy, could be reached."""
    providers = ("AWS_", "GOOGLE_", "AZURE_", "AZURITE_")
    return [name for name in os.environ if name.startswith(providers) or name.lower().endswith("_proxy")]


def write_keys(path, keys):
    path.write_text("".join(f"{name}={value}\n" for name, value in keys.items()))
    return str(path)


@pytest.fixture
async def open_on_loopback(monkeypatch, tmp_path):
    """Clears the providers' variables. Gives `open(url, endpoint, keys)`, for which both are required."""
    for name in cloud_variables():
        monkeypatch.delenv(name)

    buckets = []

    def opened(url, endpoint, keys, more_options=""):
        assert urlsplit(endpoint).hostname == "127.0.0.1"
        assert keys
        options = {
            "s3": f"endpoint={endpoint},region=us-east-1",
            "az": f"endpoint={endpoint},account_name=own",
            "gs": f"base_url={endpoint},allow_http=true",
        }[urlsplit(url).scheme] + f",{more_options}"
        buckets.append(open_bucket(url, options=options, credentials=write_keys(tmp_path / "keys", keys)))
        return buckets[-1]

    yield opened
    for bucket in buckets:
        await bucket.close()


@contextmanager
def stand_in(status=200, body="", tls=None):
    """A server that gives every request the same response. Yields its URL and the requests."""
    requests = []

    class Handler(BaseHTTPRequestHandler):
        def respond(self):
            self.rfile.read(int(self.headers.get("Content-Length", 0)))
            requests.append((self.command, self.path, {k.lower(): v for k, v in self.headers.items()}))
            self.send_response(status)
            self.send_header("ETag", '"1"')
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body.encode())

        do_GET = do_PUT = do_POST = do_DELETE = respond  # noqa: N815

        def log_message(self, *_):
            pass

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        if tls:
            server.socket = tls.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, args=[0.01], daemon=True).start()
        try:
            yield f"{'https' if tls else 'http'}://127.0.0.1:{server.server_port}", requests
        finally:
            server.shutdown()
