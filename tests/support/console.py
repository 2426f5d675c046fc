"""Runs a console in a thread of the test's process, and makes requests to it without a browser."""

from __future__ import annotations

import asyncio
import http.client
import re
import time
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import closing, contextmanager
from typing import NamedTuple
from urllib.parse import urlencode, urlsplit

from streamctl.cluster import Cluster
from streamctl.console.options import ConsoleOptions
from streamctl.console.server import serving
from streamctl.console.visit import Console
from streamkeep import Admin, Client, blocking
from streamkeep.security import ClientSecurity
from tests.support.waiting import DEADLINE_S


class Running(NamedTuple):
    console: Console
    loop: asyncio.AbstractEventLoop

    def call(self, coroutine):
        """Run a coroutine on the console's event loop, where `console.cluster` can be used."""
        return asyncio.run_coroutine_threadsafe(coroutine, self.loop).result(DEADLINE_S)

    def sample(self):
        self.call(self.console.sampler.sample())


@contextmanager
def running_console(bootstrap, tls=None, credentials=None, request_timeout_ms=None, **options):
    started, stop = Future(), Future()

    async def serve():
        chosen = ConsoleOptions("test", bootstrap, ClientSecurity(tls, credentials), port=0, **options)
        timeout = {} if request_timeout_ms is None else {"request_timeout_ms": request_timeout_ms}
        async with Client(bootstrap, tls=tls, credentials=credentials, **timeout) as client:
            cluster = Cluster(client, Admin(client, **timeout), print)
            async with serving(cluster, chosen, lambda _link: None) as console:
                started.set_result(Running(console, asyncio.get_running_loop()))
                await asyncio.wrap_future(stop)

    with ThreadPoolExecutor(1) as thread:
        ended = thread.submit(asyncio.run, serve())
        ended.add_done_callback(lambda _: started.done() or started.set_exception(ended.exception()))
        try:
            yield started.result(DEADLINE_S)
        finally:
            stop.set_result(None)
            ended.result(DEADLINE_S)


def fill_queue(bootstrap, topic, queue, error):
    """Create a topic, and a queue on it with one dead letter and two waiting jobs."""
    with blocking.Admin(bootstrap) as admin:
        admin.create_topic(topic, partitions=1)
    with blocking.Producer(bootstrap) as producer:
        producer.send_and_wait(topic, b'{"cents": 0}')
        with blocking.QueueConsumer(bootstrap, topic, queue=queue) as worker:
            worker.take(1).reject(error)
        producer.send_many(topic, [b'{"cents": 1200}', b'{"cents": 450}']).result()


def wait_until(condition):
    deadline_s = time.perf_counter() + DEADLINE_S
    while not condition():
        assert time.perf_counter() < deadline_s, "the condition never came true"
        time.sleep(0.05)


class Reply(NamedTuple):
    status: int
    headers: http.client.HTTPMessage
    text: str


def shown_in(reply):
    """Return the field in which a page or a preview carries what it shows, if it has one."""
    return dict(re.findall(r'name="(shown)" value="([^"]*)"', reply.text))


class Visitor:
    """One browser's cookie and CSRF token. It connects to `port` directly, as a proxy for `origin` would."""

    def __init__(self, origin, port=None):
        self.origin, self.port = origin, port or urlsplit(origin).port
        self.cookie = self.csrf = ""

    def request(self, method, url, form=None, headers=None, *, to_the_end=False):
        """Make a request. A header of None is omitted. A live view is read up to its first update."""
        given = {"Host": urlsplit(self.origin).netloc, "Origin": self.origin, "Cookie": self.cookie}
        given = {name: value for name, value in (given | (headers or {})).items() if value}
        body = urlencode({"csrf": self.csrf, **(form or {})}) if method == "POST" else None
        with closing(http.client.HTTPConnection("127.0.0.1", self.port, timeout=DEADLINE_S)) as connection:
            connection.request(method, url, body, given)
            with connection.getresponse() as response:
                data = response.readline() if "/tail" in url and not to_the_end else response.read()
        return Reply(response.status, response.headers, data.decode(errors="replace"))

    def get(self, url):
        return self.request("GET", url)

    def post(self, url, **form):
        return self.request("POST", url, form)

    def enter(self, reply):
        """Take the session that a reply opened."""
        assert reply.status == 303, reply.text
        self.cookie = reply.headers["set-cookie"].partition(";")[0]
        found = re.search(r'name="csrf" value="([^"]+)"', self.get("/topics").text)
        self.csrf = found[1] if found else ""
        return self

    @classmethod
    def by_link(cls, link):
        origin, _, rest = link.partition("/login")
        visitor = cls(origin)
        return visitor.enter(visitor.get(f"/login{rest}"))
