"""The first example of five guides, with the load that each gets and the verdict on its ledger.

Commands and code come from the guides. Only addresses and the data that is sent are replaced.
"""

import asyncio
import json
import re
import shlex
import sqlite3
import sys
from collections import Counter, defaultdict
from contextlib import closing, suppress
from functools import cached_property
from http.client import HTTPException
from itertools import count, pairwise
from pathlib import Path
from urllib.request import ProxyHandler, Request, build_opener

from streamkeep import Producer
from streamkeep.errors import StreamkeepError
from streamkeep.serializers import JSON
from tests.support.documents import ROOT, Typist, blocks
from tests.support.ports import reserve_port
from tests.support.waiting import DEADLINE_S
from tests.trials.first_programs.services import Service
from tests.trials.mirroring.regions import kill, read_topic

REQUEST_GAP_S = 0.2
SCRIPT_GAP_S = 4
WORKERS = 2


class Program:
    """A guide's example in a folder of its own. `accepted` has what it has confirmed to its caller."""

    name = guide = ""

    def __init__(self, folder, cluster):
        self.web, self.workers, self.accepted = None, [], {}
        self.stopping = asyncio.Event()
        self._cluster, self._home, self._blocks = cluster, folder / self.name, blocks(self.guide)
        self._home.mkdir()
        (self._home / "examples").symlink_to(ROOT / "examples")
        self._typist = Typist(self._home)
        self._typist.bootstrap = cluster.bootstrap

    @property
    def services(self):
        return [self.web, *self.workers] if self.web else self.workers

    @property
    def progress(self):
        """Rises while the program works from end to end."""
        return len(self.accepted)

    def set_up(self):
        for line in self._blocks[0].commands():
            if not line.endswith("dev --detach"):
                self._typist.shell(line)

    async def is_finished(self, _admin):
        return True

    async def _numbers(self, gap_s):
        """Count at a low rate, until the load stops."""
        for number in count(1):
            if self.stopping.is_set():
                return
            yield number
            await asyncio.sleep(gap_s)

    def _block(self, title):
        return next(each for each in self._blocks if each.title == title)

    def _words(self, line):
        return shlex.split(line.replace(".venv/bin/", f"{Path(sys.executable).parent}/"))

    async def _run_script(self, block):
        """Return whether the script has succeeded, and what it has printed."""
        with (self._home / "scripts.log").open("ab") as log:
            options = {"env": self._typist.environment(), "stdout": asyncio.subprocess.PIPE, "stderr": log}
            process = await asyncio.create_subprocess_exec(
                sys.executable, self._typist.write(block), **options
            )
        try:
            printed, _ = await process.communicate()
        finally:
            await kill(process)
        return process.returncode == 0, printed.decode()

    def _add_web(self):
        self._port = reserve_port()
        words = self._words(self._block("server").text.replace("8000", str(self._port)))
        self.web = Service("web", words, self._home, self._typist.environment())

    async def _post(self, path):
        """Send numbered requests, and note the answers of those that succeed."""

        def post(number):
            request = Request(f"http://127.0.0.1:{self._port}{path}{number}", method="POST")
            with (
                suppress(OSError, HTTPException, ValueError),
                build_opener(ProxyHandler({})).open(request, timeout=DEADLINE_S) as response,
            ):
                self.accepted[number] = json.load(response)

        async for number in self._numbers(REQUEST_GAP_S):
            await asyncio.to_thread(post, number)


class Producing(Program):
    name, guide = "producers", "docs/guides/producing.md"

    async def load(self):
        self._printed, self._runs = [], 0
        async for _ in self._numbers(SCRIPT_GAP_S):
            self._runs += 1
            has_succeeded, printed = await self._run_script(self._block("send.py"))
            self._printed += re.findall(r"(\w+): offset (\d+)", printed)
            if has_succeeded:
                self.accepted[self._runs] = printed

    async def judge(self, checks, _admin, _kills):
        records = await read_topic(self._cluster, "purchases")
        items = [(json.loads(each.value)["item"], str(offset)) for (_, offset), each in records.items()]
        missing, stored = set(self._printed) - set(items), Counter(item for item, _ in items)
        sent = {"apple": 1, "pear": 1, "plum": 1, "fig": 1_000}
        fit = all(len(self.accepted) * n <= stored[item] <= self._runs * n for item, n in sent.items())
        checks.expect(
            fit and not missing,
            f"producers: {len(self.accepted)} of {self._runs} runs succeeded, and stored {dict(stored)}; "
            f"{len(missing)} printed offsets lack their record",
        )


class FastApi(Program):
    name, guide = "fastapi", "docs/guides/fastapi.md"

    def set_up(self):
        super().set_up()
        self._typist.write(self._block("clicks.py"))
        self._add_web()

    async def load(self):
        await self._post("/clicks?page=")

    async def judge(self, checks, _admin, _kills):
        offsets = defaultdict(list)
        for (_, offset), each in (await read_topic(self._cluster, "web-clicks")).items():
            offsets[int(json.loads(each.value)["page"])].append(offset)
        missing = [page for page, answer in self.accepted.items() if answer["offset"] not in offsets[page]]
        doubled = [page for page, found in offsets.items() if len(found) > 1]
        checks.expect(
            not (missing or doubled),
            f"fastapi: {len(self.accepted)} accepted clicks; missing: {missing}; stored twice: {doubled}",
        )


class WithWorkers(Program):
    """Its workers note each start of a job in the ledger."""

    queue = ""

    @property
    def progress(self):
        return min(len(self.accepted), len(self._starts()))

    async def is_finished(self, admin):
        info = await admin.describe_queue(self.queue)
        return not (info.backlog or info.leased or info.waiting)

    def _add_workers(self, line):
        (ledger := self._home / "ledger").touch()
        words = [
            sys.executable,
            Path(__file__).with_name("witness.py"),
            ledger,
            self.name,
            *self._words(line),
        ]
        environment = self._typist.environment()
        self.workers = [Service(f"worker-{each}", words, self._home, environment) for each in range(WORKERS)]

    def _starts(self):
        """Return the times at which each job has started."""
        starts = defaultdict(list)
        for time_s, job in map(str.split, (self._home / "ledger").read_text().splitlines()):
            starts[job].append(float(time_s))
        return starts

    def _judge_repeats(self, checks, kills, times_by_job, verb="ran"):
        """A kill explains a repeat if it lasted into the time between the two."""
        repeats = [(job, *pair) for job, times in times_by_job.items() for pair in pairwise(sorted(times))]
        unexplained = [
            (job, first_s, second_s)
            for job, first_s, second_s in repeats
            if not any(began_s <= second_s and first_s <= ended_s for began_s, ended_s in kills)
        ]
        checks.expect(
            not unexplained, f"{self.name}: {len(repeats)} jobs {verb} again; without a kill: {unexplained}"
        )


class Queues(WithWorkers):
    name, guide, queue = "queues", "docs/guides/queues.md", "cashier"

    def set_up(self):
        super().set_up()
        self._typist.write(self._block("worker.py"))
        self._add_workers(".venv/bin/python worker.py")

    async def load(self):
        await asyncio.gather(self._run_scripts(), self._send_more())

    async def _run_scripts(self):
        script = self._block("order.py")
        async for number in self._numbers(SCRIPT_GAP_S):
            has_succeeded, _ = await self._run_script(
                script._replace(text=script.text.replace('"ann"', f'"ann-{number}"'))
            )
            if has_succeeded:
                self.accepted[f"ann-{number}"] = None

    async def _send_more(self):
        """The script alone would leave the workers idle at most faults."""
        async with Producer(self._cluster.bootstrap, value_serializer=JSON) as producer:
            async for number in self._numbers(REQUEST_GAP_S):
                with suppress(StreamkeepError):  # It is then not accepted.
                    await producer.send_and_wait("unpaid", {"customer": f"cy-{number}", "cents": 1})
                    self.accepted[f"cy-{number}"] = None

    async def judge(self, checks, admin, kills):
        stored = [json.loads(each.value) for each in (await read_topic(self._cluster, "unpaid")).values()]
        due = {each["customer"] for each in stored if each["cents"]} | self.accepted.keys()
        wrong, rejected = due ^ self._starts().keys(), sum(not each["cents"] for each in stored)
        dead = (await admin.describe_queue(self.queue)).dead
        checks.expect(
            not wrong and rejected <= dead,
            f"queues: {len(self.accepted)} accepted jobs; not paid as ordered: {sorted(wrong)}; "
            f"{dead} dead letters for {rejected} empty orders",
        )
        self._judge_repeats(checks, kills, self._starts())


class Shop(WithWorkers):
    """A web server stores orders in SQLite, and workers write their invoices."""

    orders = invoices = ""

    def set_up(self):
        super().set_up()
        self._add_web()
        commands = (line for each in self._blocks if each.kind == "sh" for line in each.commands())
        self._add_workers(
            next(each for each in commands if "--until-empty" in each).replace("--until-empty", "")
        )

    async def load(self):
        await self._post("/orders/")

    def _due(self):
        """Return the cents of each order that must be billed: each that was accepted or committed."""
        accepted = {answer["order"]: cents for cents, answer in self.accepted.items()}
        return self._select(self.orders) | accepted

    def _select(self, query):
        with closing(sqlite3.connect(self._home / "shop.db", timeout=DEADLINE_S)) as database:
            return dict(database.execute(query))

    async def judge(self, checks, admin, kills):
        orders, invoices = self._select(self.orders), self._select(self.invoices)
        unbilled, wrong = self._due().items() - invoices.items(), invoices.items() - orders.items()
        dead = (await admin.describe_queue(self.queue)).dead
        checks.expect(
            not (unbilled or wrong or dead),
            f"{self.name}: {len(self.accepted)} accepted orders of {len(orders)} committed; "
            f"not billed: {sorted(unbilled)}; billed without an order: {sorted(wrong)}; {dead} dead letters",
        )
        self._judge_repeats(checks, kills, self._starts())


class Flask(Shop):
    name, guide, queue = "flask", "docs/guides/flask.md", "shop-billing"
    orders, invoices = "SELECT id, cents FROM orders", "SELECT order_id, cents FROM invoices"


class Django(Shop):
    name, guide, queue = "django", "docs/guides/django.md", "tasks.default"
    orders = "SELECT id, cents FROM django_shop_order"
    invoices = "SELECT order_id, cents FROM django_shop_invoice"

    async def is_finished(self, admin):
        is_sent = not self._select("SELECT id, result_id FROM streamkeep_results_outboxentry")
        return is_sent and await super().is_finished(admin)

    async def judge(self, checks, admin, kills):
        # The example's stored results would hide a task that is sent twice.
        for each in (await read_topic(self._cluster, self.queue)).values():
            (order,) = json.loads(each.value)["args"]
            self._sent[str(order)].append(each.timestamp_ms / 1_000)
        await super().judge(checks, admin, kills)
        self._judge_repeats(checks, kills, self._sent, "were sent")

    @cached_property
    def _sent(self):
        """The times at which each order's task was sent. It is empty until `judge` fills it."""
        return defaultdict(list)

    def _starts(self):
        """Leave out one start for each further copy of a task, which is judged by when it was sent."""
        further = {order: len(times) - 1 for order, times in self._sent.items()}
        return {job: sorted(times)[further.get(job, 0) :] for job, times in super()._starts().items()}


PROGRAMS = {each.name: each for each in (Producing, Queues, Django, Flask, FastApi)}
