"""One application's life. In each chapter something happens to it, and its results are judged."""

import logging
import random
import re
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from logging.handlers import BufferingHandler
from unittest.mock import AsyncMock, patch

from click.testing import CliRunner

from streamctl.main import cli
from streamkeep.streams import ProcessingError, StateError, TopologyError
from streamkeep.streams.runtime import deployment
from streamkeep.streams.runtime.session import Session
from tests.support.cli.program import Streamctl
from tests.trials.streams.life import program
from tests.trials.streams.life.judge import Judge
from tests.trials.streams.life.program import AGGREGATES, CHOICES, MODELS, Program, Service, ServiceError
from tests.trials.streams.life.shop import PATIENCE_S, Shop, wait_until

EVENTS = (
    "change",
    "change_and_roll_back",
    "fail_to_deploy",
    "reprocess",
    "pause",
    "slow_down",
    "be_flaky",
    "copy_again",
    "roll_out",
)
LOSSES = ("trim_inputs", "compact_inputs", "recreate_inputs")
MOMENTS = ("before the reset", "after the reset", "after a kill")
ADVICE = re.compile(
    r"streamctl (streams reset [\w-]+( --step [\w.-]*\w| --to-datetime \S+Z| --accept-empty)*)"
)
TOKEN = re.compile(r"--accept (\w+)")
PAUSE_MS = 600_000
"""More than the clock can add to event time during a pause."""


class Story:
    def __init__(self, cluster, folder, seed):
        self._rng = rng = random.Random(seed)
        self._name, self._kind, self._bootstrap = f"life{seed}", MODELS[seed % 3], cluster.bootstrap
        self._streamctl = Streamctl(folder, cluster.bootstrap)
        self._options = {"store": rng.choice(["memory", "sqlite"]), "state_dir": folder}
        self._judge = Judge()
        self._shop = Shop(cluster, self._name, self._judge, rng)
        features = ["ranked", *rng.sample([each for each in CHOICES if each != "ranked"], 3)]
        self._version = {each: program.random_feature(each, rng) for each in features}
        self._log = BufferingHandler(capacity=1_000_000)
        self._log.addFilter(lambda it: it.levelno >= logging.WARNING or it.name == deployment.__name__)
        self._wrong_forecasts = []
        # Any nine consecutive seeds have each loss at each moment, and the next nine with other models.
        self._loss, self._moment = LOSSES[(seed + seed // 9) % 3], MOMENTS[seed // 3 % 3]
        self.diary = []

    def live(self, events=EVENTS):
        logging.getLogger("streamkeep").addHandler(self._log)
        logging.getLogger(deployment.__name__).setLevel(logging.INFO)  # It logs the accepted changes.
        try:
            self._chapter()
            for event in self._rng.sample(events, len(events)):
                self.diary.append(event)
                getattr(self, event)()
            self.lose_input()
            assert not self._wrong_forecasts, f"`streams check` was wrong: {self._wrong_forecasts[0]}"
        except Exception as error:
            error.add_note("\n".join([f"{self._name}, with {self._kind} models:", *self.diary]))
            raise
        finally:
            logging.getLogger("streamkeep").removeHandler(self._log)
            logging.getLogger(deployment.__name__).setLevel(logging.NOTSET)

    # --- events ---

    def change(self):
        self._version = program.changed(self._version, self._rng)
        self._chapter()

    def change_and_roll_back(self):
        before = self._version
        self.change()
        self._version = before
        self._chapter()

    def fail_to_deploy(self):
        """A version with more state fails on its first order. Neither it nor the rollback may be refused."""
        before = self._version
        grown = {"totals": AGGREGATES[2], "visits": AGGREGATES[1]}
        self._version = before | {
            name: before.get(name, {"by": "currency"}) | {"columns": columns}
            for name, columns in grown.items()
        }
        self._shop.trade()
        assert not self._run(Service(("orders",), is_broken=True))
        self._version = before
        assert self._run(Service())
        self._end_chapter()

    def reprocess(self):
        first, time_ms = self._rng.choice(self._shop.chapters)
        self._reset_to(time_ms)
        self._judge.rewind(first, time_ms)
        self._chapter()

    def pause(self):
        """The orders stop until the clock has closed all windows, and then their backlog arrives."""
        if "windows" not in self._version:
            self._version = self._version | {"windows": program.random_feature("windows", self._rng)}
            self._chapter()
        self._shop.trade()
        app = self._app(self._service(), idle_after="100ms")
        with ThreadPoolExecutor(1) as thread:
            running, before = thread.submit(app.run, self._bootstrap), None
            try:
                while (differences := self._differences(PAUSE_MS)) and not running.done():
                    if differences != before:
                        before, deadline_s = differences, time.perf_counter() + PATIENCE_S
                    assert time.perf_counter() < deadline_s, f"the results have stalled: {differences}"
                    time.sleep(0.3)
                backlog = self._shop.order_everywhere()
            finally:
                app.stop()
            running.result()
        assert self._run(Service())
        self._shop.time_ms += PAUSE_MS
        self._end_chapter(backlog)

    def copy_again(self):
        """A second snapshot of the tables changes no group and no rank."""
        self._version = {"grouped": program.random_feature("grouped", self._rng)} | self._version
        self._chapter()
        self._shop.send_snapshot()
        assert self._run(Service())
        assert not any(map(self._shop.new_results, self._version.keys() & {"grouped", "ranked"}))
        self._end_chapter()

    def roll_out(self):
        """A changed `map`, `filter` and join function run beside the old ones while the tables change."""
        old = self._version.get("located") or program.random_feature("located", self._rng)
        self._version = self._version | {"located": old | {"field": "land"}}
        self._chapter()
        with ExitStack() as old_instance:
            old_app = old_instance.enter_context(self._instance())
            new = old | {"field": "zone", "fee": 5 - old["fee"], "least_tier": 2 - old["least_tier"]}
            self._version = self._version | {"located": new}
            if "grouped" in self._version:
                self._version["grouped"] = self._version["grouped"] | {"least_tier": new["least_tier"]}
            if "ranked" in self._version:
                self._version["ranked"] = program.random_feature("ranked", self._rng)
            with self._instance() as new_app:
                before = old_app.metrics().read + new_app.metrics().read
                self._shop.trade()
                wait_until(lambda: old_app.metrics().read + new_app.metrics().read >= before + 60)
                old_instance.close()
        assert self._run(Service())
        self._end_chapter()

    def slow_down(self):
        """Two instances share the work."""
        self._shop.trade()
        with ThreadPoolExecutor(2) as threads:
            assert all(threads.map(self._run, [self._service(delay_s=0.01)] * 2))
        self._end_chapter()

    def be_flaky(self):
        failing = set(self._rng.sample(range(1, 100), 3))
        service = self._service(delay_s=0.001, failing=failing, retries=self._rng.choice([0, 0, 3]))
        self._shop.trade()
        starts = 1 if service.is_async and service.retries else 1 + len(failing)
        assert any(self._run(service) for _ in range(starts))
        self._end_chapter()

    def lose_input(self):
        """The inputs lose records around a reset to the present, which must emit no open window in part. A
        reset to an earlier time must then announce the loss, and compute what remains.

        It ends the story, because the other events need the whole input.
        """
        self.diary.append(f"{self._loss} {self._moment}")
        self._version = {"windows": program.random_feature("windows", self._rng)} | self._version
        self._chapter()
        steps = [lambda: self._reset_to(self._shop.time_ms + 1), self._kill_before_first_commit]
        steps.insert(MOMENTS.index(self._moment), getattr(self._shop, self._loss))
        for step in steps:
            step()
        self._chapter()

        first, time_ms = self._rng.choice(self._shop.chapters[:2])
        said = self._reset_to(time_ms)
        # Nothing remembers a recreated topic's predecessor once the application has read the new one.
        assert self._loss == "recreate_inputs" or f"Records of {self._name}-orders" in said, said
        self._shop.show_remaining_input()
        self._judge.rewind(first, time_ms)
        self._chapter()

    def _kill_before_first_commit(self):
        self.diary.append("  killed before its first commit")
        killed = AsyncMock(side_effect=ProcessingError("killed"))
        with patch.object(Session, "commit", killed), suppress(ProcessingError):
            self._run(Service())
        assert killed.called

    # --- the operator's routine ---

    def _reset_to(self, time_ms):
        """Return what the command says."""
        command = ("streams", "reset", self._name, "--to-datetime", str(time_ms), "--yes")
        if emptied := self._version.keys() & {"totals", "visits"}:
            refusal = self._streamctl(*command, expect=1).err
            assert all(each in refusal for each in (*emptied, "--accept-empty")), refusal
            command += ("--accept-empty",)
        return self._streamctl(*command).err

    def _chapter(self):
        """Deploy the current version. If it is refused, the advice must help at the first attempt."""
        self._shop.trade()
        with patch.object(program, "app", self._app(Service()), create=True):
            command = ["streams", "check", f"{program.__name__}:app"]
            forecast = CliRunner().invoke(cli, command, env=self._streamctl.variables)
            if token := TOKEN.search(forecast.output):
                forecast = CliRunner().invoke(
                    cli, [*command, *token[0].split()], env=self._streamctl.variables
                )
        advice = None
        try:
            assert self._run(Service())
        except (TopologyError, StateError) as refusal:
            if not (advice := ADVICE.search(str(refusal))):
                raise
            self.diary.append(f"  advised: {advice[1]}")
            self._streamctl(*advice[1].split(), "--yes")
            if not advice[2]:
                self._judge.rewind(0, 0)
            assert self._run(Service())
        if forecast.exit_code != bool(advice):
            self._wrong_forecasts.append(forecast.output)
        self._end_chapter()

    @contextmanager
    def _instance(self):
        """Run the current version, and enter the block once it has a task."""
        self.diary.append(f"  run {self._version} without an end")
        app = self._app(Service(), idle_after="1h")
        with ThreadPoolExecutor(1) as thread:
            running = thread.submit(self._accepting, app)
            try:
                wait_until(lambda: running.done() or app.metrics().tasks)
                yield app
            finally:
                app.stop()
                running.result()

    def _service(self, **options):
        places = tuple(self._rng.sample(["orders", "orders", "joined", "visits", "windows"], 3))
        return Service(places, is_async=self._rng.random() < 0.7, **options)

    def _app(self, service, **options):
        return Program(self._name, self._kind, self._version, service, **self._options, **options).app

    def _run(self, service):
        """Process the input, and return False if the service has stopped the application."""
        self.diary.append(f"  run {self._version} {service if service.places else ''}")
        options = {"finish": False} if self._version.keys() & {"windows", "rollup"} else {}
        try:
            self._accepting(self._app(service), until="end", **options)
        except ProcessingError as error:
            if not isinstance(error.__cause__, ServiceError):
                raise
            return False
        return True

    def _accepting(self, app, **options):
        """Run an application, and accept its inexact changes. The judge hears of them from the log."""
        try:
            app.run(self._bootstrap, **options)
        except TopologyError as refusal:
            if not (tokens := TOKEN.findall(str(refusal))):
                raise
            app.run(self._bootstrap, accept=tokens, **options)

    def _differences(self, ahead_ms=0):
        return self._judge.differences(self._version, self._shop.new_results, self._shop.time_ms + ahead_ms)

    def _end_chapter(self, backlog=()):
        warnings = [each.getMessage() for each in self._log.buffer]
        self._log.flush()
        self.diary += [f"  warned: {each}" for each in warnings]
        self._judge.hear(warnings, backlog)
        differences = self._differences()
        assert not differences, f"the results differ from DuckDB's: {differences}"
        self._shop.end_chapter()
