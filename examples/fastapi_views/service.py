"""A service that counts page views, and answers for every page from any of its processes."""

import json
import os
import signal
import socket
from collections.abc import AsyncIterator
from contextlib import ExitStack, asynccontextmanager
from threading import Event, Thread
from typing import Any
from urllib.parse import urlencode
from urllib.request import urlopen

import uvicorn
from fastapi import FastAPI, Request
from fastapi.responses import JSONResponse

from streamkeep.blocking import Producer
from streamkeep.streams import App, NotReadyError

BOOTSTRAP = os.environ.get("STREAMKEEP_BOOTSTRAP", "localhost:7101")

# A server's workers share its port, so each needs another one, at which the others can reach it.
own_port = socket.create_server((os.environ.get("PRIVATE_HOST", "127.0.0.1"), 0))
app = App("page-views", address="http://{}:{}".format(*own_port.getsockname()))
views = app.stream("views", key=str).count()
producer = Producer(BOOTSTRAP, delivery_timeout_ms=10_000)
serving = Event()


def count_views() -> None:
    try:
        app.run(BOOTSTRAP)
    finally:
        if serving.is_set():  # The application has failed. Exit, to be started again.
            signal.raise_signal(signal.SIGTERM)


@asynccontextmanager
async def lifespan(api: FastAPI) -> AsyncIterator[None]:
    private = uvicorn.Server(uvicorn.Config(api, lifespan="off", log_config=None))
    with producer, ExitStack() as stack:  # The callbacks run in reverse order, also if the start fails.
        for thread, stop in (
            (Thread(target=private.run, args=[[own_port]]), lambda: setattr(private, "should_exit", True)),
            (Thread(target=count_views), app.stop),
        ):
            thread.start()
            stack.callback(thread.join)
            stack.callback(stop)
        app.wait_until_ready("1m")
        serving.set()
        stack.callback(serving.clear)
        yield


api = FastAPI(lifespan=lifespan)


def ask(address: str, path: str, **query: object) -> Any:
    with urlopen(f"{address}{path}?{urlencode(query)}", timeout=35) as response:  # noqa: S310
        return json.load(response)


@api.post("/views", status_code=202)
def add_view(page: str) -> None:
    producer.send_and_wait("views", b"", key=page.encode())


@api.get("/views")
def one_page(page: str) -> int:
    return int(ask(views.owner(page), "/local/views", page=page))


@api.get("/pages")
def all_pages() -> dict[str, int]:
    parts = [ask(address, "/local/pages", partition=number) for number, address in enumerate(views.owners())]
    return {page: count for part in parts for page, count in sorted(part.items())}


@api.get("/local/views")
def local_page(page: str) -> int:
    return views.get(page) or 0


@api.get("/local/pages")
def local_pages(partition: int) -> dict[str, int]:
    return dict(views.items(partition=partition))


@api.exception_handler(NotReadyError)  # The task is being restored, or has just moved.
@api.exception_handler(OSError)  # Its owner has stopped, or has answered with an error.
def unavailable(_request: Request, error: Exception) -> JSONResponse:
    return JSONResponse({"error": str(error)}, 503, {"Retry-After": "1"})
