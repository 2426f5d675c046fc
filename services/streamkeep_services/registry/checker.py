"""Parses and compares schemas for a server, which must stay responsive whatever a schema contains."""

from __future__ import annotations

import asyncio
import json
import logging
from abc import ABC, abstractmethod
from dataclasses import astuple
from typing import Any

import msgspec

from streamkeep import _schema_formats as formats
from streamkeep._schema_formats import Comparison, InvalidSchemaError, Meanings, Parsed, Problem, Schema
from streamkeep_common.limits import MIB
from streamkeep_common.seams.real.child_process import ChildProcess

_log = logging.getLogger("streamkeep.registry.checker")

TIME_LIMIT_S = 10.0
MEMORY_LIMIT_BYTES = 1024 * MIB
_START_LIMIT_S = 60.0
_CHILD_MODULE = "streamkeep_services.registry.checker_child"


class CheckerUnavailableError(Exception):
    """The checker failed for a reason that says nothing about the schema. Trying again may succeed."""


class Checker(ABC):
    """The functions of `formats`. They raise `InvalidSchemaError` or `CheckerUnavailableError`."""

    @abstractmethod
    async def parse(self, schema: Schema) -> Parsed: ...

    @abstractmethod
    async def compare(self, reader: Schema, writer: Schema) -> Comparison: ...

    @abstractmethod
    async def meanings_of(self, schema: Schema) -> Meanings: ...

    @abstractmethod
    async def close(self) -> None: ...

    async def problems(self, reader: Schema, writer: Schema) -> list[Problem]:
        """The reasons why `reader` cannot read all that `writer` may write. Warnings are logged."""
        found = await self.compare(reader, writer)
        if not found.problems:
            for warning in found.warnings:
                _log.warning("a compatible schema changes the meaning of values: %r", str(warning))
        return found.problems


class InProcessChecker(Checker):
    """Works on the caller's thread, without limits on time or memory. For simulations and tests."""

    async def parse(self, schema: Schema) -> Parsed:
        return formats.parse(schema)

    async def compare(self, reader: Schema, writer: Schema) -> Comparison:
        return formats.compare(reader, writer)

    async def meanings_of(self, schema: Schema) -> Meanings:
        return formats.meanings_of(schema)

    async def close(self) -> None:
        """There is nothing to release."""


class ProcessChecker(Checker):
    """Works in a child process, one request at a time. The child starts when it is first needed.

    A request that exceeds a limit raises `InvalidSchemaError`, and the next one gets a new child.
    """

    def __init__(
        self, *, time_limit_s: float = TIME_LIMIT_S, memory_limit_bytes: int = MEMORY_LIMIT_BYTES
    ) -> None:
        self._time_limit_s = time_limit_s
        self._memory_limit_bytes = memory_limit_bytes
        self._turn = asyncio.Lock()
        self._child: ChildProcess | None = None
        self._is_closed = False

    async def parse(self, schema: Schema) -> Parsed:
        return Parsed(*await self._call("parse", schema))

    async def compare(self, reader: Schema, writer: Schema) -> Comparison:
        lists = await self._call("compare", reader, writer)
        return Comparison(*([Problem(*each) for each in found] for found in lists))

    async def meanings_of(self, schema: Schema) -> Meanings:
        return msgspec.convert(await self._call("meanings", schema), Meanings)

    async def close(self) -> None:
        self._is_closed = True
        await self._end_child()

    async def _call(self, operation: str, *schemas: Schema) -> Any:
        for schema in schemas:
            formats.check_limits(schema)
        request = json.dumps([operation, [astuple(schema) for schema in schemas]]).encode()
        async with self._turn:
            try:
                # The child may have been killed while it was idle, which is not this schema's fault.
                answer = await self._ask(request) or await self._ask(request)
            except BaseException:
                await self._end_child()  # Otherwise the next request would get this one's answer.
                raise
        if answer is None:
            raise InvalidSchemaError(
                "the schema's parser crashed, probably because it needs more than "
                f"{self._memory_limit_bytes // MIB} MiB of memory"
            )
        if "invalid" in answer:
            raise InvalidSchemaError(answer["invalid"])
        if "failed" in answer:
            raise CheckerUnavailableError(answer["failed"])
        return answer["result"]

    async def _ask(self, request: bytes) -> dict[str, Any] | None:
        """Return the child's answer, or None if it died."""
        child = self._child or await self._start_child()
        child.send(request)
        try:
            async with asyncio.timeout(self._time_limit_s):
                line = await child.receive()
        except TimeoutError:
            raise InvalidSchemaError(
                f"the schema is too complex: checking it takes more than {self._time_limit_s:g} s"
            ) from None
        if line is None:
            await self._end_child()
            return None
        answer: dict[str, Any] = json.loads(line)
        return answer

    async def _start_child(self) -> ChildProcess:
        if self._is_closed:
            raise CheckerUnavailableError("the schema checker is closed")
        try:
            async with asyncio.timeout(_START_LIMIT_S):
                limits = (str(self._memory_limit_bytes), str(self._time_limit_s))
                child = self._child = await ChildProcess.start(_CHILD_MODULE, *limits, isolated=True)
                ready = await child.receive()
        except OSError as error:
            raise CheckerUnavailableError(f"cannot start the schema checker: {error!r}") from error
        if ready is None or self._is_closed:
            raise CheckerUnavailableError("the schema checker exited as it started; see the registry's log")
        return child

    async def _end_child(self) -> None:
        child, self._child = self._child, None
        if child is not None:
            await child.close()
