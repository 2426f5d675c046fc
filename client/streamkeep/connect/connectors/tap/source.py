"""The `tap` source, which runs a Singer tap or an Airbyte source and turns its output into records."""

from __future__ import annotations

import asyncio
import os
import shutil
from collections.abc import AsyncIterator, Sequence
from contextlib import aclosing
from dataclasses import dataclass, field
from typing import Any, Literal

from streamkeep.connect import Batch, Refused, Source, TopicSpec
from streamkeep.connect.connectors.tap.airbyte import Airbyte
from streamkeep.connect.connectors.tap.checkpoints import Checkpoints, Offset
from streamkeep.connect.connectors.tap.process import MAX_LINE_BYTES, Program
from streamkeep.connect.connectors.tap.protocol import MALFORMED, decode_verbatim
from streamkeep.connect.connectors.tap.singer import Singer, choose_methods
from streamkeep.connect.second_copies import OnSecondCopy
from streamkeep.datatypes.values import encode
from streamkeep_common.limits import MIB
from streamkeep_common.seams.real.clock import RealClock
from streamkeep_common.text_files import text_of


@dataclass(kw_only=True)
class TapSource(Source[Offset]):
    """Runs a Singer tap or an Airbyte source at intervals, and writes each of its streams to a topic."""

    command: str | tuple[str, ...]
    """The program to run, or a list of the program and its first arguments. It is not run through a shell."""
    protocol: Literal["singer", "airbyte"] = "singer"
    """The protocol that the program speaks."""
    settings: dict[str, Any] = field(default_factory=dict)
    """The configuration to pass to the Singer or Airbyte program. Give secrets as `${env:...}` or
    `${file:...}`."""
    streams: tuple[str, ...] = ()
    """The streams to read. Default: all."""
    catalog: str | None = None
    """A catalog file to use instead of discovery, for choosing fields or replication methods."""
    discover: bool = True
    """Set to false for a Singer tap that has no catalog."""
    topic_prefix: str | None = None
    """Topics are named `<topic_prefix>.<stream>`. Default: the connector's name."""
    environment: dict[str, str] = field(default_factory=dict)
    """Environment variables for the tap, which inherits only basic ones such as PATH."""
    interval_seconds: float = 3600
    """The time from the end of one run of the program to the start of the next."""
    idle_timeout_seconds: float = 3600
    """A tap that writes nothing for this long is stopped and tried again."""
    buffer_bytes: int = 64 * MIB
    """How many bytes of records to buffer while waiting for the tap's next STATE message. Beyond that,
    records are written without a new state, so a failure duplicates them."""
    on_second_copy: OnSecondCopy = "stop"
    """Whether every run may append all rows of a stream that has neither a key nor a cursor."""

    identity_settings = ("command", "settings", "topic_prefix")

    def __post_init__(self) -> None:
        if not self.command:
            raise ValueError("command: must not be empty")
        if self.streams and (self.catalog or not self.discover):
            raise ValueError(
                "streams: cannot be combined with 'catalog' or 'discover = false', because "
                "it selects from the streams that the program lists when run in discovery mode"
            )
        if self.protocol == "airbyte" and not (self.discover or self.catalog):
            raise ValueError(
                "discover: an Airbyte source needs discovery or a catalog to list its streams; set "
                "discover = true, or set catalog"
            )
        if not (self.interval_seconds >= 0 and self.idle_timeout_seconds > 0 and self.buffer_bytes > 0):
            raise ValueError(
                "interval_seconds must not be negative, "
                "and idle_timeout_seconds and buffer_bytes must be positive"
            )
        self._protocol = Airbyte() if self.protocol == "airbyte" else Singer()
        self._keyed_topics: set[str] = set()

    def topic_spec(self, topic: str) -> TopicSpec:
        """Compact a stream that has a key, so that a row which is sent again replaces itself. A route that
        drops the stream's name may merge streams, whose equal keys must not replace each other.
        """
        stream = topic.removeprefix(f"{self.topic_prefix or self.context.name}.")
        is_table = topic in self._keyed_topics and self.context.routed(topic).endswith(stream)
        return TopicSpec(settings={"cleanup_policy": "compact"} if is_table else {})

    async def check(self) -> None:
        """Run the Singer or Airbyte program's connection check, if it has one, and prepare its catalog of
        streams."""
        if self._protocol.check_arguments:
            await self._output(self._protocol.check_arguments)
        await self._prepare(None, resumes=False, chooses_methods=self.protocol == "singer")

    async def read(self, part: str, offset: Offset | None) -> AsyncIterator[Batch[Offset]]:  # noqa: ARG002
        """Run the Singer or Airbyte program once and yield its records, unless the last run finished less
        than `interval_seconds` ago. An unfinished run is always resumed, and `--once` always runs the
        program."""
        clock = RealClock()
        state, finished_ms = (offset["state"], offset["finished_ms"]) if offset else (None, None)
        if (
            finished_ms
            and 0 <= (clock.now_ms() - finished_ms) / 1000 < self.interval_seconds
            and not self.context.once
        ):
            return
        self._program().remove_leftovers()
        # A tap that has run with its own choice of methods keeps it, because its state depends on them.
        chooses_methods = bool(offset.get("chooses_methods")) if offset else self.protocol == "singer"
        files, state = await self._prepare(
            state, resumes=finished_ms is None, chooses_methods=chooses_methods
        )
        checkpoints = Checkpoints(
            self._protocol,
            self.topic_prefix or self.context.name,
            state,
            self.buffer_bytes,
            keyed_topics=self._keyed_topics,
            chooses_methods=chooses_methods,
        )
        async with aclosing(self._program().lines(self._protocol.read_arguments, files)) as lines:
            async for line in lines:
                if batch := checkpoints.add(line):
                    yield batch
        yield checkpoints.flush(finished_ms=clock.now_ms())

    def _program(self) -> Program:
        command = (self.command,) if isinstance(self.command, str) else self.command
        # The policy is checked against the absolute path, the arguments and variables such as PYTHONPATH,
        # because they all affect which code runs.
        program = os.path.abspath(shutil.which(command[0]) or command[0])  # noqa: PTH100 - keeps links
        self.context.policy.check_code(" ".join([program, *command[1:]]))
        for name in self.environment:
            self.context.policy.check_env(name)
        return Program(
            command, self.environment, self.idle_timeout_seconds, self.context.id, self._protocol.failure
        )

    async def _prepare(
        self, state: str | None, *, resumes: bool, chooses_methods: bool = False
    ) -> tuple[dict[str, bytes], str | None]:
        """Return the tap's input files (config, catalog and state) by name, and the state that the run starts
        with."""
        try:
            catalog = await self._catalog()
            if chooses_methods and self.discover and not self.catalog:
                choose_methods(catalog)
            repeated = self._protocol.repeated_streams(catalog) if catalog else []
            state = self._protocol.begin(catalog, state, resumes=resumes)
        except MALFORMED as error:
            origin = self.catalog or "the output of discovery"
            raise Refused(f"{origin} is not a catalog of protocol = {self.protocol!r}: {error!r}") from None
        if repeated and self.on_second_copy == "stop" and not (resumes and self.context.once):
            raise Refused(
                f"the streams {repeated} declare neither a key nor a cursor, so every run may add all their "
                "rows again. Leave them out of `streams`, give them either in `catalog`, or set "
                'on_second_copy = "append"'
            )
        files = {
            "config": encode(self.settings),
            "catalog": catalog and encode(catalog),
            "state": (state or "").encode(),
        }
        return {name: data for name, data in files.items() if data}, state

    async def _catalog(self) -> Any:
        if self.catalog:
            path = self.context.policy.checked_file(self.catalog)
            return decode_verbatim(text_of(await asyncio.to_thread(path.read_bytes)).encode())
        if self.discover:
            return self._protocol.select(await self._output(self._protocol.discover_arguments), self.streams)
        return None

    async def _output(self, arguments: Sequence[str]) -> bytes:
        output = bytearray()
        async with aclosing(self._program().lines(arguments, {"config": encode(self.settings)})) as lines:
            async for line in lines:
                output += line
                if len(output) > MAX_LINE_BYTES:
                    raise Refused(f"the output of {arguments[0]} exceeds {MAX_LINE_BYTES // MIB} MiB")
        return bytes(output)
