"""Sends the input of `produce` as records, reading ahead while earlier records await acknowledgement."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager
from typing import NamedTuple

from streamctl.commands.produce.destination import Destination, Target, group_by_target
from streamctl.commands.produce.retention import RetentionWatch
from streamctl.errors import CommandError, ExitCode, with_hint
from streamctl.formats.rows import Rows, RowsReader
from streamctl.ui.input import read_chunks
from streamctl.ui.output import note
from streamkeep import Deliveries, Producer, StreamkeepError
from streamkeep.errors import BatchTooLargeError, InvalidTimestampError
from streamkeep.producer.due import Due

# The limit on queued sends that await acknowledgement. The producer's buffer bounds their size in bytes.
MAX_UNSETTLED = 64
LEAVE_TIMEOUT_MS = 500
SKIP = "use --skip-bad-lines to skip it"
MAX_REPORTED = 10
"""The number of skipped lines that are reported individually. The rest are only counted."""


class _Sent(NamedTuple):
    """Records in flight, and their line numbers."""

    deliveries: Deliveries
    numbers: Sequence[int]


class _Read(NamedTuple):
    """Marks the end of one chunk of input in the queue of records that await acknowledgement.

    When this marker is reached, all of the chunk's records are acknowledged, and its size counts as progress.
    """

    size_bytes: int


class RecordSender:
    """Sends the records of one input, such as a file. It needs exclusive use of its producer.

    Its counts of acknowledged and skipped records remain valid if sending fails partway.
    """

    def __init__(
        self,
        producer: Producer,
        reader: RowsReader,
        destination: Destination,
        *,
        skip_bad: bool = False,
        retention: RetentionWatch | None = None,
        advance: Callable[[int], None] | None = None,
        due: Due | None = None,
        check: Callable[[Rows], Awaitable[Rows]] | None = None,
    ) -> None:
        self._producer = producer
        self._reader = reader
        self._destination = destination
        self._skip_bad = skip_bad
        self._retention = retention
        self._advance = advance
        self._due = due
        self._check = check
        self._unsettled: asyncio.Queue[_Sent | _Read | None] = asyncio.Queue(MAX_UNSETTLED)
        self._noted: set[str] = set()
        self._refused = 0
        self.skipped = 0

    @property
    def acknowledged(self) -> int:
        """The number of acknowledged records, including any acknowledged after Ctrl-C or a failure."""
        return self._producer.metrics().records_acknowledged

    @property
    def unknown(self) -> int:
        """The number of records with an unknown outcome, which may or may not have been stored."""
        return self._producer.metrics().records_sent - self.acknowledged - self._refused

    async def send_all(self, descriptor: int) -> None:
        """Send the whole input, and wait until everything is acknowledged.

        A delivery failure is raised immediately. An input error is raised after all earlier records have been
        acknowledged.
        """
        async with task_group() as group:
            group.create_task(self._settle())
            reading = group.create_task(self._read(descriptor))
        input_error = reading.result()
        if input_error is not None:
            raise input_error

    # --- reading and sending ---

    async def _read(self, descriptor: int) -> Exception | None:
        """Read and send the input, and return the error that stopped it early, if any."""
        input_error: Exception | None = None
        try:
            async for chunk in read_chunks(descriptor):
                await self._take(self._reader.feed(chunk))
                if self._advance is not None:
                    await self._unsettled.put(_Read(len(chunk)))
            await self._take(self._reader.end())
        except (CommandError, StreamkeepError) as error:
            input_error = error
        await self._unsettled.put(None)
        return input_error

    async def _take(self, rows: Rows) -> None:
        """Send the valid records of a chunk of input, and then report its invalid lines.

        Reporting an invalid line may end the command, so the records before it must be sent first.
        """
        for text in rows.notes:
            if text not in self._noted:
                self._noted.add(text)
                note(text)
        if rows.values and self._check is not None:
            rows = await self._check(rows)
        if rows.values:
            target = self._destination.sole_target(rows)
            await (self._send_by_target(rows) if target is None else self._send(target, rows))
        for text in rows.bad:
            self._report_bad_line(text)

    async def _send_by_target(self, rows: Rows) -> None:
        """Send each row to the topic and partition that it names."""
        targets = self._destination.targets(rows)
        refusals = await self._destination.refusals(self._producer, targets)
        routable = range(len(rows))
        unroutable = [index for index in routable if targets[index] in refusals] if refusals else []
        if unroutable and not self._skip_bad:
            routable = range(unroutable[0])
        sendable = [index for index in routable if targets[index] not in refusals] if refusals else routable
        # Some keys fit by chance, so all are checked before any is sent.
        self._destination.check_keys(rows, targets, sendable)
        for target, indexes in group_by_target(targets, sendable):
            await self._send(target, rows.pick(indexes))
        for index in unroutable:
            text, hint, code = refusals[targets[index]]
            self._report_bad_line(self._with_line_number(rows.numbers[index], text), hint, code)

    async def _send(self, target: Target, rows: Rows) -> None:
        if self._retention is not None and (warning := self._retention.warning(target.topic, rows)):
            note(warning)
        try:
            deliveries = await self._producer.send_many(
                target.topic,
                rows.values,
                keys=self._destination.keys_of(rows),
                headers=self._destination.headers_of(rows),
                timestamps_ms=rows.timestamps_ms,
                partition=target.partition,
                due=self._due,
            )
        except ValueError as error:
            if self._due is None:
                raise
            raise CommandError(f"--due: {error}") from None
        await self._unsettled.put(_Sent(deliveries, rows.numbers))

    # --- outcomes ---

    async def _settle(self) -> None:
        while (item := await self._unsettled.get()) is not None:
            if isinstance(item, _Read):
                if self._advance is not None:
                    self._advance(item.size_bytes)
                continue
            try:
                await item.deliveries
            except StreamkeepError as error:
                self._handle_failures(item, error)

    def _handle_failures(self, sent: _Sent, first_error: StreamkeepError) -> None:
        """Handle records whose delivery failed.

        Records rejected for their size or timestamp are reported as invalid input lines. If any record failed
        for another reason, `first_error` is raised.
        """
        failures = sent.deliveries.failures()
        if not all(isinstance(error, BatchTooLargeError | InvalidTimestampError) for _, error in failures):
            raise first_error
        self._refused += len(failures)
        for index, error in failures:
            self._report_bad_line(self._with_line_number(sent.numbers[index], str(error)))

    def _with_line_number(self, number: int, text: str) -> str:
        return f"{self._reader.noun} {number}: {text}"

    def _report_bad_line(self, text: str, hint: str | None = None, code: int = ExitCode.FAILED) -> None:
        """Raise CommandError for an invalid input line or, with --skip-bad-lines, count and report it."""
        if not self._skip_bad:
            if hint is None:
                hint = SKIP if self._reader.noun == "line" else ""
            raise CommandError(with_hint(text, hint), ExitCode(code))
        self.skipped += 1
        if self.skipped <= MAX_REPORTED:
            note(with_hint(text, "skipped"))
        elif self.skipped == MAX_REPORTED + 1:
            note("further bad lines are skipped silently")


@asynccontextmanager
async def task_group() -> AsyncIterator[asyncio.TaskGroup]:
    """Like asyncio.TaskGroup, but raises the first failure itself instead of an exception group.

    It also works around a bug before Python 3.11.4, where a failing group leaves a cancellation request on
    the parent task. Unless that request is withdrawn, a later timeout looks like a cancellation.
    """
    task = asyncio.current_task()
    assert task is not None
    cancelled = task.cancelling()
    try:
        async with asyncio.TaskGroup() as group:
            yield group
    except BaseExceptionGroup as failures:
        while task.cancelling() > cancelled:
            task.uncancel()
        raise failures.exceptions[0] from None
