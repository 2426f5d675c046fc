"""The web servers and clients that stand for a reader's own."""

import json
import threading
from contextlib import contextmanager
from http.client import HTTPConnection

from werkzeug import Request
from werkzeug.serving import WSGIRequestHandler, make_server

from tests.support.ports import HOST
from tests.support.waiting import DEADLINE_S


class _QuietHandler(WSGIRequestHandler):
    def log_request(self, *_):
        """Log only errors."""


@contextmanager
def serving(port, respond):
    application = Request.application(respond)
    with make_server(HOST, port, application, threaded=True, request_handler=_QuietHandler) as server:
        threading.Thread(target=server.serve_forever).start()
        try:
            yield
        finally:
            server.shutdown()


def post(port, path, value):
    connection = HTTPConnection(HOST, port, timeout=DEADLINE_S)
    try:
        connection.request("POST", path, json.dumps(value), {"Content-Type": "application/json"})
        response = connection.getresponse()
        assert response.status in (200, 202), (response.status, response.read())
    finally:
        connection.close()
