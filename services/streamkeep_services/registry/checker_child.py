"""The child process of a `ProcessChecker`. Its arguments are the limits on memory (bytes) and time (s)."""

from __future__ import annotations

import json
import resource
import signal
import sys
import traceback
from dataclasses import astuple
from typing import Any

import msgspec

from streamkeep import _schema_formats as formats
from streamkeep._schema_formats import InvalidSchemaError, Schema
from streamkeep_common.limits import MIB
from streamkeep_common.seams.real.child_process import ParentChannel

_MAX_MESSAGE_LENGTH = 2000
_MAX_FRAMES = 5000
"""Each level of a JSON schema takes about ten."""


def main() -> None:
    channel = ParentChannel()
    memory_limit_bytes, time_limit_s = int(sys.argv[2]), float(sys.argv[3])
    _limit_memory(memory_limit_bytes)
    sys.setrecursionlimit(_MAX_FRAMES)
    channel.send(b"{}")
    while (request := channel.receive()) is not None:
        # The parent enforces the time limit. The alarm ends a busy child whose parent has died.
        signal.alarm(int(time_limit_s) + 10)
        answer = _answer(request, memory_limit_bytes)
        signal.alarm(0)
        channel.send(json.dumps(answer).encode())


def _limit_memory(limit_bytes: int) -> None:
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    if sys.platform == "linux":  # macOS refuses this limit.
        _, ceiling = resource.getrlimit(resource.RLIMIT_DATA)
        if ceiling == resource.RLIM_INFINITY or limit_bytes < ceiling:
            resource.setrlimit(resource.RLIMIT_DATA, (limit_bytes, limit_bytes))


def _answer(request: bytes, memory_limit_bytes: int) -> dict[str, Any]:
    try:
        operation, arguments = json.loads(request)
        schemas = [
            Schema(kind, text, tuple(map(tuple, named)), is_new) for kind, text, named, is_new in arguments
        ]
        if operation == "parse":
            return {"result": astuple(formats.parse(*schemas))}
        if operation == "meanings":
            return {"result": msgspec.to_builtins(formats.meanings_of(*schemas))}
        return {"result": formats.compare(*schemas)}
    except InvalidSchemaError as error:
        return {"invalid": str(error)[:_MAX_MESSAGE_LENGTH]}
    except MemoryError:
        return {"invalid": f"checking the schema takes more than {memory_limit_bytes // MIB} MiB of memory"}
    except Exception as error:
        traceback.print_exc()
        return {"failed": f"the schema checker failed: {error!r}"[:_MAX_MESSAGE_LENGTH]}


if __name__ == "__main__":
    main()
