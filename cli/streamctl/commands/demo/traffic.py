"""Produces sample records for `demo --console`, so that the web console has something to show."""

from __future__ import annotations

import asyncio
import json
import math
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from itertools import cycle, islice

from streamctl.commands.console import local_console
from streamctl.commands.demo.delays import RESULTS, delays_app
from streamctl.commands.demo.flights import load_departures
from streamctl.commands.demo.run import PARTITIONS, TOPIC, temporary_cluster
from streamctl.ui.output import note
from streamkeep import Admin, Client, Consumer, Producer
from streamkeep.security import ClientSecurity
from streamkeep_common.seams.real.clock import RealClock

SLOW_GROUP, FAST_GROUP = "billing", "departure-board"
_BACKLOG_S = 600
_SLOW_RECORDS_PER_S = 20
_COMMIT_INTERVAL_MS = 1_000
_SETTINGS = {"retention_bytes": "64MiB", "segment_bytes": "16MiB"}


async def show_console() -> None:
    """Start a temporary cluster with sample traffic, and serve the web console for it until cancelled."""
    async with temporary_cluster(RealClock()) as cluster:
        bootstrap = ",".join(cluster.coordinators)
        async with flowing(bootstrap), local_console("demo", bootstrap, ClientSecurity()):
            note(
                f"Flights are flowing, and group {SLOW_GROUP} cannot keep up. "
                f"Other commands can connect with -b {bootstrap}"
            )
            note("Press Ctrl-C to stop the cluster and remove its data.")
            await asyncio.Event().wait()


@asynccontextmanager
async def flowing(bootstrap: str) -> AsyncIterator[None]:
    """Produce flight records while the block runs. Two consumer groups and a Streams app read them."""
    app = delays_app()
    async with Client(bootstrap) as client, Producer(client) as producer:
        admin = Admin(client)
        await admin.create_topic(TOPIC, partitions=PARTITIONS, settings=_SETTINGS)
        await admin.create_topic(RESULTS, partitions=1, settings={"cleanup_policy": "compact"})
        (
            await admin.alter_group_offsets(SLOW_GROUP, {(TOPIC, each): 0 for each in range(PARTITIONS)})
        ).values_or_raise()
        flights, now_s = _Flights(producer), client.clock.now_ms() // 1_000
        await flights.send(range(now_s - _BACKLOG_S, now_s))
        running = asyncio.create_task(asyncio.to_thread(app.run, bootstrap))
        work = (
            flights.keep_sending(client, now_s),
            _consume(client, FAST_GROUP, 0),
            _consume(client, SLOW_GROUP, 1 / _SLOW_RECORDS_PER_S),
        )
        tasks = [asyncio.create_task(each) for each in work]
        for task in (running, *tasks):
            task.add_done_callback(_report_failure)
        try:
            yield
        finally:
            app.stop()
            for task in tasks:
                task.cancel()
            await asyncio.wait([running, *tasks])


def _report_failure(task: asyncio.Task[object]) -> None:
    if not task.cancelled() and task.exception() is not None:
        note(f"A client of the demo has stopped: {task.exception()}")


class _Flights:
    """Sends the month's departures over and over, keyed by plane, at a rate that rises and falls."""

    def __init__(self, producer: Producer) -> None:
        self._producer = producer
        values = load_departures().values
        planes = [(json.loads(each)["tailnum"] or "unknown").encode() for each in values]
        self._departures = cycle(zip(planes, values, strict=True))

    async def send(self, seconds: Sequence[int]) -> None:
        """Send a batch of flights for each Unix time in `seconds`, timestamped within that second."""
        counts = {each: round(60 + 22 * math.sin(each / 47) + 9 * math.sin(each / 11)) for each in seconds}
        times_ms = [
            each * 1_000 + index * 1_000 // count for each, count in counts.items() for index in range(count)
        ]
        keys, values = zip(*islice(self._departures, len(times_ms)), strict=True)
        await (await self._producer.send_many(TOPIC, values, keys=keys, timestamps_ms=times_ms))

    async def keep_sending(self, client: Client, next_s: int) -> None:
        while True:
            await client.clock.sleep(1 - client.clock.now_ms() % 1_000 / 1_000)
            now_s = client.clock.now_ms() // 1_000
            if now_s > next_s:
                await self.send(range(max(next_s, now_s - _BACKLOG_S), now_s))
                next_s = now_s


async def _consume(client: Client, group: str, pause_s: float) -> None:
    async with Consumer(
        client, group=group, client_id=group, commit_interval_ms=_COMMIT_INTERVAL_MS
    ) as consumer:
        await consumer.subscribe([TOPIC])
        async for _record in consumer:
            if pause_s:
                await client.clock.sleep(pause_s)
