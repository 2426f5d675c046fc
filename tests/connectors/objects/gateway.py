"""An HTTP endpoint on loopback that passes uploads on to the S3 server, or answers them itself."""

import http.client
import threading
from contextlib import closing, contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


class _Handler(BaseHTTPRequestHandler):
    def do_PUT(self):
        gateway = self.server
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        status, headers, answer = gateway.status, {"ETag": '"1"', "Content-Length": "0"}, b""
        if status is None or self.command == "HEAD":
            status, headers, answer = self._forward(body)
        elif gateway.stores_anyway:
            self._forward(body)
        gateway.requests.append((self.path, self.headers, body))
        self.send_response_only(status)
        for name, value in headers.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(answer)

    def do_HEAD(self):
        self.do_PUT()

    def do_GET(self):
        status, headers, answer = self._forward(b"")
        self.send_response_only(status)
        for name, value in (headers | {"Content-Length": len(answer)}).items():
            if name != "Transfer-Encoding":
                self.send_header(name, value)
        self.end_headers()
        self.wfile.write(answer)

    def _forward(self, body):
        with closing(http.client.HTTPConnection("127.0.0.1", self.server.target_port)) as connection:
            connection.request(self.command, self.path, body, dict(self.headers))
            response = connection.getresponse()
            return response.status, dict(response.headers), response.read()


@contextmanager
def gateway_to(s3, status, *, stores_anyway=False):
    """Answers uploads with `status` until that is set to None."""
    with ThreadingHTTPServer(("127.0.0.1", 0), _Handler) as gateway:
        gateway.target_port, gateway.status, gateway.stores_anyway = s3.port, status, stores_anyway
        gateway.endpoint, gateway.requests = f"http://127.0.0.1:{gateway.server_port}", []
        threading.Thread(target=gateway.serve_forever, args=(0.01,)).start()
        try:
            yield gateway
        finally:
            gateway.shutdown()
