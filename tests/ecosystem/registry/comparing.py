"""Sends a story to two registries, and finds the answers that differ in meaning."""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import Any

from streamkeep._schema_formats import InvalidSchemaError, Schema, parse
from tests.ecosystem.registry.servers import Answer, Registry
from tests.ecosystem.registry.stories import Request

FIELDS = {
    *("id", "subject", "version", "schema", "schemaType", "references", "name"),
    *("is_compatible", "compatibility", "compatibilityLevel", "mode"),
}


@dataclass(frozen=True)
class Exchange:
    request: Request
    ours: Answer
    theirs: Answer
    earlier: tuple[Exchange, ...]
    """The requests of this story that have changed something."""

    def __str__(self) -> str:
        lines = [
            f"  after {each.request.method} {each.request.path}: {each.ours.body}" for each in self.earlier
        ]
        heading = (
            f"{self.request.method} {self.request.path} {self.request.body or ''} {self.request.writer or ''}"
        )
        return "\n".join([heading, f"  Streamkeep: {self.ours}", f"  Apicurio: {self.theirs}", *lines])


class _Side:
    """One registry's part in a story. Its ids are replaced with the order in which they appear."""

    def __init__(self, registry: Registry) -> None:
        self._registry = registry
        self._ids: dict[int, int] = {}
        self._last_id = 0

    def send(self, request: Request) -> Answer:
        path = request.path.replace("{id}", str(self._last_id))
        status, body = self._registry.send(request.method, path, request.body)
        if status != 200:
            return Answer(status, body.get("error_code") if isinstance(body, dict) else body)
        if request.operation == "register":
            self._last_id = body["id"]
            body = {"id": body["id"]}
        elif request.operation == "get text":
            body = {"schema": body if isinstance(body, str) else json.dumps(body)}
        elif request.operation == "referenced by":
            body = [{"id": each} for each in body]
        return Answer(status, self._meaning(body))

    def _meaning(self, body: Any) -> Any:
        if isinstance(body, list):
            return sorted(map(self._meaning, body), key=str)
        if not isinstance(body, dict):
            return body
        found = {key: each for key, each in body.items() if key in FIELDS and each not in (None, [], "AVRO")}
        if "id" in found:
            found["id"] = self._ids.setdefault(found["id"], len(self._ids) + 1)
        if "schema" in found:
            found["schema"] = _without_layout(found["schema"])
        return found


def _without_layout(text: str) -> Any:
    try:
        return json.loads(text)
    except ValueError:
        pass
    try:
        return parse(Schema("PROTOBUF", text)).normalized_text
    except InvalidSchemaError:  # It has references.
        return "".join(text.split())


def run(story: Iterable[Request], ours: Registry, theirs: Registry) -> Iterator[Exchange]:
    """Yield every exchange. The story ends early if the registries' contents no longer agree."""
    sides, earlier = (_Side(ours), _Side(theirs)), ()
    for request in story:
        exchange = Exchange(request, *(side.send(request) for side in sides), earlier)
        yield exchange
        accepted = [each.status == 200 for each in (exchange.ours, exchange.theirs)]
        if request.changes_state and any(accepted):
            if not all(accepted) or (request.operation == "register" and exchange.ours != exchange.theirs):
                return
            earlier += (exchange,)
