"""A small schema registry on loopback, with the part of Confluent's REST API that serializers use."""

import json
import re
import ssl
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import unquote, urlsplit


def compiled_protobuf(text):
    """Return a .proto file as the descriptor in base64 that Confluent's Python client registers."""
    from streamkeep._schema_formats import Schema, parse

    return parse(Schema("PROTOBUF", text)).descriptor


class MockRegistry:
    """Stores schemas without checking them.

    While `status` is set, every request gets that status, or is dropped if it is 0. With `authorization`,
    requests need that header. `serialized` maps a schema's text to its answer for `format=serialized`.
    With `certificate`, which is a certificate file and a key file, the registry serves HTTPS.
    """

    def __init__(self, certificate=None):
        self.schemas, self.subjects, self.serialized, self.requests = [], {}, {}, []
        self.status = self.authorization = None
        self._lock = threading.Lock()
        self._server = ThreadingHTTPServer(("127.0.0.1", 0), _Handler)
        self._server.registry = self
        self._thread = threading.Thread(target=self._server.serve_forever, args=[0.01])
        self.url = f"http://127.0.0.1:{self._server.server_port}"
        if certificate:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(*certificate)
            self._server.socket = context.wrap_socket(self._server.socket, server_side=True)
            self.url = self.url.replace("http:", "https:")

    def __enter__(self):
        self._thread.start()
        return self

    def __exit__(self, *_):
        self._server.shutdown()
        self._server.server_close()
        self._thread.join()

    def add(self, subject, schema, schema_type="AVRO", references=()):
        """Register a schema, and return its id."""
        text = schema if isinstance(schema, str) else json.dumps(schema)
        stored = {"schema": text, "schemaType": schema_type, "references": list(references)}
        with self._lock:
            self.schemas += [stored] * (stored not in self.schemas)
            schema_id, versions = self.schemas.index(stored) + 1, self.subjects.setdefault(subject, [])
            versions += [schema_id] * (schema_id not in versions)
        return schema_id

    def answer(self, method, path, body):
        """Return the response to a request, or None if what it asks for does not exist."""
        if path == "/schemas/types":
            return ["AVRO", "JSON", "PROTOBUF"]
        if found := re.fullmatch(r"/schemas/ids/(\d+)", path):
            return dict(enumerate(self.schemas, start=1)).get(int(found[1]))
        if found := re.fullmatch(r"/schemas/ids/(\d+)/versions", path):
            with self._lock:
                holders = [(name, ids) for name, ids in self.subjects.items() if int(found[1]) in ids]
            return [{"subject": name, "version": ids.index(int(found[1])) + 1} for name, ids in holders]
        _, _, subject, *rest = map(unquote, path.split("/"))
        versions = [
            {"subject": subject, "version": number, "id": each, **self.schemas[each - 1]}
            for number, each in enumerate(self.subjects.get(subject, []), start=1)
        ]
        if method == "GET" and rest == ["versions"]:
            return [each["version"] for each in versions] or None
        if method == "GET":
            wanted = len(versions) if rest[1] == "latest" else int(rest[1])
            return next((each for each in versions if each["version"] == wanted), None)
        if rest:
            kind, references = body.get("schemaType", "AVRO"), body.get("references") or ()
            return {"id": self.add(subject, body["schema"], kind, references)}
        return next((each for each in versions if each["schema"] == body["schema"]), None)


class _Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        registry, url = self.server.registry, urlsplit(self.path)
        body = json.loads(self.rfile.read(int(self.headers.get("Content-Length", 0))) or "{}")
        status = registry.status
        registry.requests.append(f"{self.command} {self.path}")
        if status is not None:
            self._respond(status, {"error_code": status, "message": "out of order"})
        elif registry.authorization not in (None, self.headers.get("Authorization")):
            self._respond(401, {"error_code": 401, "message": "Unauthorized"})
        elif not url.path.startswith(("/schemas/", "/subjects/")):
            self._respond(404, {"error_code": 404, "message": "HTTP 404 Not Found"})
        elif (answer := registry.answer(self.command, url.path, body)) is None:
            self._respond(404, {"error_code": 40403, "message": "Schema not found"})
        elif "format=serialized" in url.query and answer["schema"] in registry.serialized:
            self._respond(200, answer | {"schema": registry.serialized[answer["schema"]]})
        else:
            self._respond(200, answer)

    do_POST = do_GET  # noqa: N815

    def _respond(self, status, answer):
        if status:
            data = json.dumps(answer).encode()
            self.send_response(status)
            self.send_header("Content-Type", "application/json")
            self.send_header("Content-Length", str(len(data)))
            self.end_headers()
            self.wfile.write(data)

    def log_message(self, *_):
        """Keep the tests' output clean."""
