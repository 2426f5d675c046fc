"""A worker without Django whose events for Sentry go into the file `events`, and nowhere else."""

import asyncio
import json
import os
import sys
from pathlib import Path

import sentry_sdk
from sentry_sdk.integrations.logging import LoggingIntegration
from sentry_sdk.transport import Transport

import streamkeep
from streamkeep import blocking
from streamkeep.sentry import SentryWorker


class ToFile(Transport):
    def capture_envelope(self, envelope):
        if event := envelope.get_event():
            with Path("events").open("a") as file:
                file.write(json.dumps(event, default=str) + "\n")


def set_up_sentry(event_level=None):
    logs = [LoggingIntegration(event_level=event_level)] if event_level else []
    sentry_sdk.init(
        "http://key@127.0.0.1:9/1", transport=ToFile, integrations=logs, auto_enabling_integrations=False
    )


def handle(job):
    name = job.value.decode()
    sentry_sdk.set_tag(name, "seen")
    sentry_sdk.add_breadcrumb(message=name, category="job")
    with sentry_sdk.start_span(name="SELECT 1"):  # Sentry's integrations do this for each query and request.
        pass
    if name == "rejected":
        raise streamkeep.Reject(name)
    if name == "crashing":
        os._exit(1)
    if name == "failing" or job.delivery_count == 1:
        raise ValueError(name)


async def handle_on_loop(job):
    await asyncio.sleep(0)
    handle(job)


def main(bootstrap, topic, mode):
    set_up_sentry()
    options = {"queue": topic, "max_failures": 3, "backoff_ms": 10, "interceptors": [SentryWorker()]}

    async def run_on_loop():
        async with streamkeep.QueueConsumer(bootstrap, topic, **options) as queue:
            await queue.run(handle_on_loop, concurrency=4, until="empty")

    if mode == "coroutines":
        asyncio.run(run_on_loop())
        return
    slots = {
        "threads": {"concurrency": 2},
        "processes": {"processes": 1, "initializer": set_up_sentry},
        "processes without Sentry": {"processes": 1},
    }
    with blocking.QueueConsumer(bootstrap, topic, **options) as queue:
        queue.run(handle, until="empty", **slots[mode])


if __name__ == "__main__":
    main(*sys.argv[1:])
