"""Azure's errors, as its REST reference words them, mean what those of other stores do."""

import threading
import uuid
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest

from streamkeep_common.seams.bucket import BucketDeniedError, BucketUnavailableError
from streamkeep_common.seams.buckets.opening import open_bucket


def error(code, text):
    message = f"{text}\nRequestId:{uuid.uuid4()}\nTime:2030-01-01T00:00:00Z"
    return f"<Error><Code>{code}</Code><Message>{message}</Message></Error>"


class Azure(BaseHTTPRequestHandler):
    def do_GET(self):
        self.answer(403, "application/xml", error("AuthenticationFailed", "Server failed to authenticate."))

    def do_POST(self):
        """Answer a batch of one deletion."""
        missing = "container" if b"lost" in self.rfile.read(int(self.headers["Content-Length"])) else "blob"
        code, text = f"{missing.title()}NotFound", f"The specified {missing} does not exist."
        part = f"HTTP/1.1 404 {text}\r\nx-ms-error-code: {code}\r\n\r\n{error(code, text)}"
        body = f"--b\r\nContent-Type: application/http\r\nContent-ID: 0\r\n\r\n{part}\r\n--b--\r\n"
        self.answer(202, "multipart/mixed; boundary=b", body)

    def answer(self, status, content_type, body):
        self.send_response(status)
        self.send_header("Content-Type", content_type)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body.encode())


@pytest.fixture
async def bucket(tmp_path, monkeypatch):
    monkeypatch.setenv("NO_PROXY", "127.0.0.1")
    (tmp_path / "keys").write_text("AZURE_STORAGE_ACCOUNT_KEY=a2V5LW9mLXRoaXMtdGVzdA==\n")
    with HTTPServer(("127.0.0.1", 0), Azure) as server:
        threading.Thread(target=server.serve_forever, args=[0.01], daemon=True).start()
        options = f"account_name=account,endpoint=http://127.0.0.1:{server.server_port}"
        opened = open_bucket("az://box/prod", options=options, credentials=str(tmp_path / "keys"))
        yield opened
        await opened.close()
        server.shutdown()


async def test_a_repeated_refusal_has_the_same_message(bucket):
    for _ in range(2):
        with pytest.raises(
            BucketDeniedError, match=r": Server failed to authenticate. \(Authentication\w+\)$"
        ):
            await bucket.get("object")


async def test_deleting_a_missing_object_succeeds_unless_its_container_is_missing(bucket):
    await bucket.delete("object")
    with pytest.raises(BucketUnavailableError, match="container does not exist"):
        await bucket.delete("lost")
