"""Runs a `Plan` as an ordinary program on the public SDK, and injects its fault."""

from __future__ import annotations

import asyncio
import types
from contextlib import AsyncExitStack, aclosing, nullcontext, suppress

from streamkeep import Consumer, ConsumerInterceptor, Producer
from streamkeep.errors import RecordDecodeError, TransactionAbortedError
from tests.simulator.programs.plan import AT_AWAITS, HANDLERS, RAISED

GROUP, INPUT, OUTPUT = "programs", "in", "out"
PARTITIONS = 3
IDLE_MS = 200
WORK_S = 0.02
ABORT_ODDS = 0.15
TIMEOUT_ODDS = 0.3


@types.coroutine
def watching_awaits(coroutine, on_suspended):
    """Await the coroutine, and call `on_suspended` whenever it suspends, however deep inside the SDK."""
    resume, argument = coroutine.send, None
    while True:
        try:
            awaited = resume(argument)
        except StopIteration as stop:
            return stop.value
        on_suspended()
        try:
            resume, argument = coroutine.send, (yield awaited)
        except BaseException as error:
            resume, argument = coroutine.throw, error


class Program(ConsumerInterceptor):
    """One process, from its start until it is idle or fails. `kill` ends it as SIGKILL would."""

    def __init__(self, world, name, plan, client, kill):
        self._world, self._name, self._plan, self._client, self._kill = world, name, plan, client, kill
        self._rng = world.rng
        self._countdown = plan.countdown
        self._phase = "start"
        self._deadline = None
        self._producer = None
        self._undecodable = None
        self._is_first_transaction = True
        self.consumer = Consumer(
            client,
            group=GROUP,
            start=world.start,
            idle_timeout_ms=IDLE_MS,
            commit_interval_ms=self._rng.choice((10, 5_000)) if plan.commits == "background" else None,
            value_serializer=types.SimpleNamespace(name="a faulty format", decode=self._decode),
            interceptors=[self],
        )

    async def run(self):
        async with AsyncExitStack() as stack:
            if self._plan.is_transactional:
                producer = Producer(self._client, transactional_id=self._name)
                self._producer = await stack.enter_async_context(producer)
            await watching_awaits(self._consume_and_close(), self._suspended)

    # --- the program ---

    async def _consume_and_close(self):
        if self._plan.closes == "async with":
            async with self.consumer:
                await self._consume()
        elif self._plan.closes == "finally":
            try:
                await self._consume()
            finally:
                await self.consumer.close()
        elif self._plan.closes == "caught, then closed":
            try:
                await self._consume()
            except (Exception, KeyboardInterrupt, SystemExit, asyncio.CancelledError) as error:
                self._world.ended_by(error)
            finally:
                if self._may_commit_after_catching():
                    await self.consumer.commit()
                await self.consumer.close()
        else:
            async with self.consumer:
                await asyncio.gather(self._supervised(), return_exceptions=True)

    def _may_commit_after_catching(self):
        """Only in a `for` loop can the consumer see an exception that has since been handled."""
        plan = self._plan
        return plan.commits == "finally" and plan.reads != "next_batches" and plan.fault not in AT_AWAITS

    async def _supervised(self):
        try:
            await watching_awaits(self._consume(), self._suspended)
        except Exception as error:
            self._world.ended_by(error)
            raise

    async def _consume(self):
        has_hook = self._plan.commits == "on_revoked" or self._plan.fault == "hook"
        hooks = {"on_assigned": self._assigned, "on_revoked": self._revoked} if has_hook else {}
        await self.consumer.subscribe(INPUT, **hooks)
        try:
            async with asyncio.timeout(None) as self._deadline:
                await self._loop()
        except RecordDecodeError:
            if self._plan.fault != "undecodable, caught":
                raise
        finally:
            self._deadline = None
            if self._plan.commits == "finally":
                self._phase = "commit"
                await self.consumer.commit()
            self._phase = "close"

    async def _loop(self):
        self._phase = "read"
        consumer = self.consumer
        if self._plan.fault in HANDLERS:
            await _CATCHING_LOOPS[self._plan.fault](consumer, self._step)
        elif self._plan.reads == "records":
            async for record in consumer:
                if not await self._step([record]):
                    break
        elif self._plan.reads == "next_batches":
            while batches := await consumer.next_batches(max_records=5):
                if not await self._step([record for batch in batches for record in batch.records()]):
                    break
        else:
            ends = None
            if self._plan.reads == "until":
                ends = await consumer.end_offsets((INPUT, number) for number in range(PARTITIONS))
            async with aclosing(consumer.batches(until=ends)) as batches:
                async for batch in batches:
                    if not await self._step(batch.records()):
                        break

    async def _step(self, records):
        """The body of the loop. False if the program wants to stop."""
        if self._plan.is_transactional:
            await self._transact(records)
        elif await self._process(records):
            await self._commit(records)
        self._phase = "read"
        return not self._strikes("break")

    async def _process(self, records):
        """False if the program has gone back to read the records again."""
        self._phase = "work"
        for index, record in enumerate(records):
            await asyncio.sleep(self._rng.uniform(0, WORK_S))
            self._raise_if_due()
            if self._strikes("seek back"):
                for each in reversed(records[index:]):
                    if (INPUT, each.partition) in self.consumer.assignment():
                        await self.consumer.seek((INPUT, each.partition), each.offset)
                return False
            self._world.ledger.processed.add((record.partition, record.offset))
        return True

    async def _commit(self, records):
        self._phase = "commit"
        if self._plan.commits == "each step":
            await self.consumer.commit()
        elif self._plan.commits == "explicit offsets":
            await self.consumer.commit(_offsets_after(records))

    async def _transact(self, records):
        """Some transactions abort or time out at a random await, and the loop carries on."""
        awaits_left = self._rng.choice((1, 1, 2, 3, 4, 6)) if self._misbehaves(TIMEOUT_ODDS) else -1
        if self._is_first_transaction and self._misbehaves(TIMEOUT_ODDS):
            awaits_left = 1  # Later transactions usually begin without waiting.
        self._is_first_transaction = False

        def suspended():
            nonlocal awaits_left
            awaits_left -= 1
            if awaits_left == 0:
                self._world.note(f"transaction timed out in {self._phase}")
                deadline.reschedule(0)

        with suppress(ConnectionError, TimeoutError, TransactionAbortedError):
            async with asyncio.timeout(None) as deadline:
                await watching_awaits(self._copy(records), suspended)

    async def _copy(self, records):
        commits = self._plan.commits
        self._phase = "begin"
        async with self._producer.transaction(self.consumer if commits == "named at begin" else None) as tx:
            self._phase = "work"
            for record in records:
                await asyncio.sleep(self._rng.uniform(0, WORK_S))
                self._raise_if_due()
                await tx.send(OUTPUT, b"%d %d" % (record.partition, record.offset))
            if self._misbehaves(ABORT_ODDS):
                self._world.note("transaction aborted early")
                raise ConnectionError
            if commits != "named at begin":
                tx.commit_offsets(
                    self.consumer, _offsets_after(records) if commits == "chosen offsets" else None
                )
            self._phase = "commit"
        self._world.note("transaction committed")

    def _assigned(self, _partitions):
        if self._strikes("hook"):
            raise LookupError

    async def _revoked(self, _partitions):
        self._world.note("revoked at close" if self._phase == "close" else "revoked in a rebalance")
        if self._plan.commits == "on_revoked":
            await self.consumer.commit()
        if self._strikes("hook"):
            raise LookupError

    # --- its faults ---

    def _decode(self, data):
        if self._strikes("undecodable") or self._strikes("undecodable, caught"):
            self._undecodable = data
        if data == self._undecodable:
            raise ValueError("an unknown format")
        if self._strikes("ctrl-c in serializer"):
            raise KeyboardInterrupt
        return data

    def on_consume(self, batch):
        if self._strikes("ctrl-c in interceptor"):
            raise KeyboardInterrupt
        return batch

    def _raise_if_due(self):
        if self._plan.fault in RAISED and self._strikes(self._plan.fault):
            raise RAISED[self._plan.fault]
        if self._plan.fault in HANDLERS and self._strikes(self._plan.fault):
            raise LookupError

    def _suspended(self):
        fault = self._plan.fault
        if fault not in AT_AWAITS or (fault == "timeout" and self._deadline is None):
            return
        if self._strikes(fault):
            self._world.note(f"{fault} in {self._phase}")
            if fault == "cancel":
                asyncio.current_task().cancel()
            elif fault == "timeout":
                self._deadline.reschedule(0)
            else:
                self._kill()

    def _misbehaves(self, odds):
        return bool(self._plan.fault) and self._rng.random() < odds

    def _strikes(self, fault):
        if fault != self._plan.fault:
            return False
        self._countdown -= 1
        if self._countdown == 0:
            self._world.note_fault(self._name, self._plan)
        return self._countdown == 0


def _offsets_after(records):
    return {(INPUT, record.partition): record.offset + 1 for record in records}


async def _except(consumer, step):
    async for record in consumer:
        try:
            await step([record])
        except LookupError:
            break


async def _except_and_finally(consumer, step):
    async for record in consumer:
        try:
            await step([record])
        except LookupError:
            break
        finally:
            await asyncio.sleep(0)


async def _except_in_with(consumer, step):
    async for record in consumer:
        async with nullcontext():
            try:
                await step([record])
            except LookupError:
                break


async def _nested_handlers(consumer, step):
    async for record in consumer:
        has_failed = False
        try:
            await step([record])
        except LookupError:
            try:
                await asyncio.sleep(0)
                raise OSError
            except OSError:
                has_failed = True
        if has_failed:
            break


async def _suppress(consumer, step):
    async for record in consumer:
        with suppress(LookupError):
            await step([record])
            continue
        break


_CATCHING_LOOPS = dict(
    zip(HANDLERS, (_except, _except_and_finally, _except_in_with, _nested_handlers, _suppress), strict=True)
)
