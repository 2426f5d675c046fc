"""The form in which a call of a Django task travels as a job's value. This module performs no I/O."""

from __future__ import annotations

import json
from typing import Any, NamedTuple, Self


class Call(NamedTuple):
    """A call of the task whose dotted path is `task`. `id` is the id of its `TaskResult`."""

    id: str
    task: str
    args: list[Any]
    kwargs: dict[str, Any]

    def encode(self) -> bytes:
        return json.dumps(self._asdict()).encode()

    @classmethod
    def decode(cls, data: bytes) -> Self:
        """Raises ValueError if `data` is not a call. Unknown fields are ignored."""
        try:
            fields = json.loads(data)
        except RecursionError:
            raise ValueError("its JSON is nested too deeply") from None
        match fields:
            case {"id": str(call_id), "task": str(task), "args": list(args), "kwargs": dict(kwargs)}:
                return cls(call_id, task, args, kwargs)
        raise ValueError("it must be a JSON object with an id, a task, a list args and an object kwargs")
