"""A registry process on a simulated machine. Requests go to its ASGI application, without a socket."""

import asyncio
import json
from typing import Any, NamedTuple

from streamkeep.errors import StreamkeepError
from streamkeep_services.registry.application import Application
from streamkeep_services.registry.checker import InProcessChecker
from streamkeep_services.registry.errors import StartError
from streamkeep_services.registry.service import Registry
from streamkeep_services.registry.store import Store


class Answer(NamedTuple):
    status: int
    body: Any
    headers: dict

    @property
    def code(self):
        return 200 if self.status == 200 else self.body["error_code"]


def avro(name="R", *fields):
    """A record schema. A field is a name, for an int with a default, or a dict."""
    fields = [{"name": it, "type": "int", "default": 0} if isinstance(it, str) else it for it in fields]
    return json.dumps({"type": "record", "name": name, "fields": fields}, separators=(",", ":"))


class RegistryProcess:
    def __init__(self, cluster, name, **options):
        self.machine = cluster.simulation.machine(name)
        self.application = self.running = None
        self._cluster, self._options = cluster, options

    def launch(self):
        """Start the process. Its task `running` ends with the error that stops it."""
        self.running = self.machine.spawn(self._run())
        return self

    async def start(self):
        self.launch()
        while self.application is None:
            if self.running.done():
                raise self.running.result()
            await asyncio.sleep(0.05)
        return self

    async def _run(self):
        async with self._cluster.client(self.machine) as client:
            store = Store(client)
            try:
                await self._open(store)
                self.application = Application(Registry(store, InProcessChecker()), **self._options)
                await store.follow()
            except StartError as error:
                return error
            finally:
                await store.close()

    async def _open(self, store):
        while True:
            try:
                return await store.open()
            except StreamkeepError as error:
                if not error.retriable:
                    raise
            await asyncio.sleep(1)

    def begin(self, method, target, body=None, **headers):
        """Send a request, and return the task that ends with its `Answer`."""
        return self.machine.spawn(self._serve(method, target, body, headers))

    async def call(self, method, target, body=None, **headers):
        return await self.begin(method, target, body, **headers)

    async def ok(self, method, target, body=None):
        answer = await self.call(method, target, body)
        assert answer.status == 200, answer
        return answer.body

    async def code(self, method, target, body=None, **headers):
        answer = await self.call(method, target, body, **headers)
        assert str(answer.code).startswith(str(answer.status))
        return answer.code

    async def get(self, target):
        return await self.ok("GET", target)

    async def register(self, subject, schema, **fields):
        return (await self.ok("POST", f"/subjects/{subject}/versions", {"schema": schema, **fields}))["id"]

    async def _serve(self, method, target, body, headers):
        path, _, query = target.partition("?")
        content = body if isinstance(body, bytes) else b"" if body is None else json.dumps(body).encode()
        scope = {
            "method": method,
            "raw_path": path.encode(),
            "query_string": query.encode(),
            "headers": [(name.replace("_", "-").encode(), value.encode()) for name, value in headers.items()],
        }
        sent = []

        async def receive():
            return {"type": "http.request", "body": content}

        async def send(message):
            sent.append(message)

        await self.application(scope, receive, send)
        return Answer(sent[0]["status"], json.loads(sent[1]["body"]), dict(sent[0]["headers"]))
