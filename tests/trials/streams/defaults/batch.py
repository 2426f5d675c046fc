"""Runs the programs of several seeds on one cluster, with shared connectors, and gives each its verdict."""

import asyncio
import json
import re
import runpy
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from threading import Timer

import confluent_kafka
import duckdb
import psycopg

from streamkeep.blocking import Producer
from streamkeep.connect import Refused
from streamkeep.connect.testing import delete, run_once
from streamkeep.errors import StreamkeepError, UnknownTopicError
from streamkeep.streams import TopologyError
from streamkeep.tables import TopicTable
from streamkeep.testing import Cluster
from tests.trials.streams.defaults.inputs import CAPTURED, ROUNDS, Inputs
from tests.trials.streams.defaults.programs import draw
from tests.trials.streams.rows.readers import create_destination, difference, webhook

RUNS_AT_A_TIME = 5
PATIENCE_S = 120
SILENCE_S = 10
"""After 5 s without records, the clock moves event time. It then closes a few of a live program's windows."""


class Case:
    """One seed. Its `verdict` is "equal" until it is "refused" or "wrong", for the `reasons` given."""

    def __init__(self, seed):
        self.seed, self.inputs = seed, Inputs(seed)
        self.program = draw(seed, self.inputs)
        # A request for each record is slow, so only some of the tables of rows go to the webhook.
        self.has_webhook = self.program.form == "rows" and seed % 3 == 0
        self.scheduled_rounds = () if self.inputs.is_live else (0, 2) if seed % 2 else (0, 1, 2)
        self.verdict, self.reasons, self.rows = "equal", [], 0
        self.file = self.live_app = self.live_run = None

    def fail(self, reason):
        self.verdict = "wrong"
        self.reasons.append(reason)

    def load(self):
        return runpy.run_path(str(self.file))["app"]


def judge(cases, database):
    """Give each case its verdict. `database` must be empty."""
    with ExitStack() as stack:
        Batch(stack, database, cases).run()


class Batch:
    def __init__(self, stack, database, cases):
        self._cases, self._database, self._webhook_config = cases, database, None
        self._connection = stack.enter_context(database.connect())
        self._cluster = stack.enter_context(Cluster(kafka=True, broker_settings={"group_grace_ms": "0"}))
        self._url, self._received = stack.enter_context(webhook())
        self._duckdb = stack.enter_context(duckdb.connect(config={"threads": 1}))
        self._sdk = stack.enter_context(Producer(self._cluster.bootstrap))
        self._librdkafka = confluent_kafka.Producer({"bootstrap.servers": self._cluster.kafka_bootstrap})
        stack.callback(self._librdkafka.close)
        self._scheduler = stack.enter_context(ThreadPoolExecutor(RUNS_AT_A_TIME))
        self._background = stack.enter_context(ThreadPoolExecutor(len(cases)))
        stack.callback(self._stop_live_runs)
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        for case in cases:
            case.file = folder / f"{case.program.name}.py"
            case.file.write_text(case.program.text)
            case.inputs.create(case.program.used, self._connection, self._cluster)
            if (settings := case.program.existing_output) is not None:
                self._cluster.create_topic(case.program.name, settings=settings)
        tables = [it.inputs.table(each) for it in cases for each in it.program.used if each in CAPTURED]
        self._source = tables and _connector("postgres", "postgres", {"dsn": database.url, "tables": tables})
        if self._source:
            stack.callback(lambda: asyncio.run(delete(self._cluster.bootstrap, self._source)))

    def run(self):
        """Scheduled programs are judged after each of their runs. Live ones run from the first round until
        the last has been sent, and a bounded run then takes the rest.
        """
        silent_since_s = 0
        for number in range(ROUNDS):
            is_last = number == ROUNDS - 1
            if is_last and any(each.live_run for each in self._remaining()):
                time.sleep(max(0, silent_since_s + SILENCE_S - time.perf_counter()))
            self._write(number)
            if number == 0:
                self._start_live_runs()
            silent_since_s = time.perf_counter()
            self._run_to_end([each for each in self._remaining() if number in each.scheduled_rounds])
            if is_last:
                self._stop_live_runs()
                self._run_to_end([each for each in self._remaining() if each.inputs.is_live])
            due = [each for each in self._remaining() if is_last or number in each.scheduled_rounds]
            self._deliver(due)
            for case in due:
                self._compare(case, number)

    def _remaining(self):
        return [each for each in self._cases if each.verdict == "equal"]

    # --- Input ---

    def _write(self, number):
        for case in self._remaining():
            producers = self._send_with_sdk, self._send_with_librdkafka
            case.inputs.write(number, case.program.used, self._connection, producers)
            if number == 0:
                create_destination(self._connection, case.program)
        self._sdk.flush()
        assert self._librdkafka.flush(PATIENCE_S) == 0
        if self._source:
            asyncio.run(run_once(self._cluster.bootstrap, self._source))

    def _send_with_sdk(self, topic, key, value, time_ms):
        self._sdk.send(topic, value, key=key, timestamp_ms=time_ms)

    def _send_with_librdkafka(self, topic, key, value, time_ms):
        self._librdkafka.produce(topic, value, key, timestamp=time_ms)

    # --- Runs ---

    def _run_to_end(self, cases):
        list(self._scheduler.map(lambda case: self._attempt(case, self._run_bounded), cases))

    def _run_bounded(self, case):
        app = case.load()
        timeout = Timer(PATIENCE_S, lambda: (case.fail("the run did not end"), app.stop()))
        timeout.start()
        try:
            app.run(self._cluster.bootstrap, until="end")
        finally:
            timeout.cancel()

    def _start_live_runs(self):
        def run(case):
            case.live_app = case.load()
            case.live_app.run(self._cluster.bootstrap)

        live = [each for each in self._cases if each.inputs.is_live]
        for case in live:
            case.live_run = self._background.submit(self._attempt, case, run)
        deadline_s = time.perf_counter() + PATIENCE_S
        while not all(it.live_run.done() or (it.live_app and it.live_app.metrics().read) for it in live):
            assert time.perf_counter() < deadline_s, "a live program has not started"
            time.sleep(0.1)

    def _stop_live_runs(self):
        live = [each for each in self._cases if each.live_app]
        for case in live:
            case.live_app.stop()
        for case in live:
            case.live_run.result()

    def _attempt(self, case, run):
        written = len(self._output(case))
        try:
            run(case)
        except TopologyError as error:
            self._judge_refusal(case, str(error), written)
        except Exception as error:
            case.fail(f"it failed with {type(error).__name__}: {error}")

    def _judge_refusal(self, case, message, written):
        ground = next((each for each in case.program.grounds if re.search(each, message)), None)
        if ground is None:
            case.fail(f"it was refused without a ground: {message}")
        elif len(self._output(case)) > written:
            case.fail(f"it was refused after it had written: {message}")
        elif not re.search(rf"{case.file.name}\D+\d+", message):
            case.fail(f"its refusal names no line: {message}")
        else:
            case.verdict, case.reasons = "refused", [ground]

    def _output(self, case):
        try:
            return self._cluster.records(case.program.name)
        except UnknownTopicError:
            return []

    # --- Destinations ---

    def _deliver(self, cases):
        tables = [each for each in cases if each.has_webhook]
        means = ["mean_price", "mean_quantity"]  # They are compared as `real`.
        self._sink("sql", {"url": self._database.url, "rounded_columns": means}, cases)
        if tables and self._webhook_config is None:
            self._webhook_config = self._configure_webhook(tables[0])
        self._sink("http", self._webhook_config, tables)

    def _configure_webhook(self, case):
        """Set nothing but the URL, unless the sink then refuses a table before its first request."""
        config = {"url": self._url}
        try:
            self._run_sink("first-webhook", "http", config, [case])
        except Refused as error:
            if "envelope" not in str(error) or self._received:
                raise
            return config | {"envelope": True}
        return config

    def _sink(self, connector, config, cases):
        """One sink serves all. If it fails, one for each program finds out whose results it cannot take."""
        try:
            if cases:
                self._run_sink(connector, connector, config, cases)
        except Exception:
            failures = 0
            for case in cases:
                try:
                    self._run_sink(f"{connector}-{case.seed}", connector, config, [case])
                except Exception as error:
                    case.fail(f"the {connector} sink failed: {error}")
                    failures += 1
            if not failures:
                raise

    def _run_sink(self, name, connector, config, cases):
        definition = _connector(name, connector, config, topics=[each.program.name for each in cases])
        asyncio.run(run_once(self._cluster.bootstrap, definition))

    def _compare(self, case, number):
        program = case.program
        readers = {"the SQL sink's table": lambda: None}
        if case.has_webhook:
            readers["the webhook"] = lambda: list(self._received[program.name].values())
        if program.form != "keyed" and number == ROUNDS - 1:
            readers["DuckDB"] = lambda: self._queried_rows(program)
        for reader, read in readers.items():
            try:
                found = difference(self._connection, program, read())
            except (psycopg.DataError, duckdb.Error, StreamkeepError) as error:
                found = f"cannot be read: {error}"
            if found:
                case.fail(f"after round {number + 1}, {reader} {found}")
        (case.rows,) = self._connection.execute(f"select count(*) from {program.name}").fetchone()

    def _queried_rows(self, program):
        TopicTable(self._cluster.bootstrap, program.name, types="basic").register(self._duckdb, program.name)
        fields = f"select * exclude (_key, _value, _headers, _timestamp) from {program.name}"
        rows = self._duckdb.execute(f"select to_json(it) from ({fields}) it").fetchall()
        return [json.loads(row, parse_float=str) for (row,) in rows]


def _connector(name, connector, config, **more):
    return {"name": name, "connector": connector, "config": config, **more}
