"""The `postgres` source connector. It opens the connections, and runs the reader and its background tasks."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Sequence
from contextlib import AsyncExitStack, aclosing, asynccontextmanager
from dataclasses import dataclass
from functools import cached_property, partial

from streamkeep._topics.hidden_topics import hides_topics
from streamkeep.admin.admin import ClusterAdmin
from streamkeep.connect import Refused, Source, TopicSpec, Unavailable
from streamkeep.connect.connectors.postgres.catalog.tables import define_tables
from streamkeep.connect.connectors.postgres.database import Server, translated_errors
from streamkeep.connect.connectors.postgres.decoding.formats import FORMATS
from streamkeep.connect.connectors.postgres.offset import JsonOffset, Offset, load_offset
from streamkeep.connect.connectors.postgres.problems import SetupError
from streamkeep.connect.connectors.postgres.reader import Batches, OffsetTracker, Reader
from streamkeep.connect.connectors.postgres.replication.stream import ReplicationStream
from streamkeep.connect.connectors.postgres.settings import Names, Settings
from streamkeep.connect.connectors.postgres.setup.health import Health
from streamkeep.connect.connectors.postgres.setup.installation import Installation
from streamkeep.connect.connectors.postgres.verification import CapturedTable
from streamkeep.connect.connectors.postgres.watcher import Watcher
from streamkeep.connect.control.offsets import OffsetStore
from streamkeep.connect.control.topics import OFFSETS_TOPIC, topic_exists
from streamkeep.connect.settings.transforms import Transform
from streamkeep_common.errors import AuthorizationFailedError
from streamkeep_common.seams.real.clock import RealClock
from streamkeep_common.tasks import start_task

CONFIRM_INTERVAL_S = 0.5
HEALTH_INTERVAL_S = 5.0
SILENCE_LIMIT_S = 120.0
"""For the connection that reads the catalog and reports the slot's health, and so notices a hung server. The
others may rightly be silent for longer while that one works: a new slot waits for open transactions, and a
copy may sort."""


@dataclass
class Postgres(Settings, Source[JsonOffset]):
    """Writes the rows of PostgreSQL tables, and every change to them, to topics exactly once and in commit
    order."""

    incremental_offsets = True
    leaves_input = True
    identity_settings = ("tables", "topic_prefix")

    async def check(self) -> None:
        async with self._installation() as installation:
            await installation.check()
            async with self._server.connect(SILENCE_LIMIT_S, replication="database") as replication:
                try:
                    await installation.check_slot(replication, partial(self._stored_offset, wait=False))
                except Refused:
                    # The offset may have been outdated. Waiting for the latest one can take a minute.
                    await installation.check_slot(replication, partial(self._stored_offset, wait=True))
            if self.context.transforms:
                stored = await self._stored_offset(wait=False)
                watcher = Watcher(self.context, self.format, stored.histories if stored else ())
                await watcher.check_transforms(await define_tables(installation.database, self._names))

    async def delete(self) -> None:
        async with self._installation() as installation:
            await installation.remove()

    async def compared_tables(
        self,
        topics: Sequence[str],  # noqa: ARG002 - a source reads no topics
        transforms: Sequence[Transform],
    ) -> AsyncGenerator[CapturedTable]:
        output = FORMATS[self.format](self.context.name, "", RealClock())
        self._read_values_as_at(await self._stored_offset(wait=False))
        async with (
            self._installation() as installation,
            self._server.connect() as reading,
            _repeating(partial(installation.database.run, "select"), HEALTH_INTERVAL_S, self._stop_waiting),
        ):
            for table in await define_tables(reading, self._names):
                yield CapturedTable(reading, table, output, transforms, self.context)

    async def initial_topics(self) -> Sequence[str]:
        return list(self._names.topics)

    def topic_spec(self, topic: str) -> TopicSpec:  # noqa: ARG002 - all topics are alike
        return TopicSpec(settings={"cleanup_policy": "compact"} if self.format == "table" else {})

    async def read(self, part: str, offset: JsonOffset | None) -> Batches:  # noqa: ARG002 - there is one part
        has_slot = offset is not None
        try:
            async with AsyncExitStack() as stack:
                reader = await self._start(stack, load_offset(offset) if offset else None)
                has_slot = True
                async for batch in await stack.enter_async_context(aclosing(reader.batches())):
                    yield batch
        except SetupError as error:
            if has_slot:
                # The slot keeps retaining WAL, so retry in order to resume as soon as the database is fixed.
                raise Unavailable(str(error)) from error
            raise

    async def stored(self, part: str, offset: JsonOffset) -> None:  # noqa: ARG002 - there is one part
        self._progress.stored(offset)

    @cached_property
    def _names(self) -> Names:
        return Names(self, self.context)

    @cached_property
    def _server(self) -> Server:
        return Server(self.dsn, self._names.application)

    @asynccontextmanager
    async def _installation(self) -> AsyncIterator[Installation]:
        with translated_errors():
            async with self._server.connect(SILENCE_LIMIT_S) as database:
                offsets = OffsetStore(self.context.client, self.context.id)
                yield Installation(database, self, self._names, offsets)

    def _read_values_as_at(self, stored: Offset | None) -> None:
        self._server.keeps_padding = stored is not None and stored.keeps_padding

    def _stop_waiting(self, _error: Exception) -> None:
        """The connection that watches the server has failed, so the others get a limit too."""
        self._server.limit_silence(SILENCE_LIMIT_S)

    async def _stored_offset(self, *, wait: bool) -> Offset | None:
        """Return the connector's committed offset, or None if it has no offset or this principal may not read
        it. With `wait`, first wait for open transactions in the offsets topic, so that the result is current.
        """
        client = self.context.client
        try:
            if not await topic_exists(client, OFFSETS_TOPIC):
                if await hides_topics(ClusterAdmin(client)):
                    await self._warn_of_unread_offset(f"{OFFSETS_TOPIC} does not exist, or ACLs hide it")
                return None
            stored = await OffsetStore(client, self.context.id).read(wait=wait)
        except AuthorizationFailedError:
            await self._warn_of_unread_offset(f"you may not read {OFFSETS_TOPIC}")
            return None
        return load_offset({key[-1]: entry for key, entry in stored.items()}) if stored else None

    async def _warn_of_unread_offset(self, cause: str) -> None:
        await self.context.notices.post(
            "offset",
            f"{cause}, so it was not checked whether the slot can resume from a stored offset. If the "
            "connector has run before, repeat the check as a user with `read` on that topic",
        )

    async def _start(self, stack: AsyncExitStack, stored: Offset | None) -> Reader:
        clock = RealClock()
        self._read_values_as_at(stored)
        self.context.details["phase"] = "connecting"
        installation = await stack.enter_async_context(self._installation())
        health = Health(self._server, installation, self.context)
        await health.report()
        await installation.unpublish_unsafe_and_check()
        replication = await stack.enter_async_context(self._server.connect(replication="database"))
        stream = ReplicationStream(replication, clock)

        def abort(error: Exception) -> None:
            stream.abort(error)
            # While it creates the slot or copies, the task waits in queries, and would not see that error.
            self._stop_waiting(error)

        await stack.enter_async_context(_repeating(health.report, HEALTH_INTERVAL_S, abort))
        self.context.details["phase"] = "opening the slot (a new one waits for open transactions to end)"
        start = await installation.start(replication, stored)
        await stream.start(self._names, start.lsn)
        # Check again: until this session held the slot, another one could have advanced it.
        if gap := installation.slot.gap_after(start, await installation.slot.state()):
            raise Unavailable(gap)
        progress = self._progress = OffsetTracker(start, stored)

        async def confirm() -> None:
            stream.confirm(progress.stored_lsn)

        await stack.enter_async_context(_repeating(confirm, CONFIRM_INTERVAL_S, abort))
        return Reader(
            server=self._server,
            installation=installation,
            stream=stream,
            progress=progress,
            context=self.context,
            clock=clock,
        )


@asynccontextmanager
async def _repeating(
    work: Callable[[], Awaitable[None]], interval_s: float, abort: Callable[[Exception], None]
) -> AsyncIterator[None]:
    """Run `work` every `interval_s` in the background, even while backpressure suspends the reader. If it
    fails, `abort` must raise an error in the reader."""

    async def repeat() -> None:
        try:
            while True:
                await work()
                await asyncio.sleep(interval_s)
        except Exception as error:
            abort(error)

    task = start_task(repeat())
    try:
        yield
    finally:
        task.cancel()
        await asyncio.wait([task])
