"""The main loop of `App.run`. It checks and creates the application's topics, runs its tasks, and rejoins its
consumer group after each recoverable error.
"""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from contextlib import ExitStack, closing
from threading import Event
from typing import Any

from streamkeep._cluster.client import Client
from streamkeep._program.stop_signals import handling_stop_signals
from streamkeep.streams.async_calls import AsyncCalls
from streamkeep.streams.engine.context import Environment
from streamkeep.streams.engine.key_checks import is_placed_by_producers
from streamkeep.streams.metrics import Metrics
from streamkeep.streams.options import Options
from streamkeep.streams.runtime.deletions import deleted_topics
from streamkeep.streams.runtime.deployment import Deployment, deploy
from streamkeep.streams.runtime.directory import Directory
from streamkeep.streams.runtime.earlier_results import origin_ids
from streamkeep.streams.runtime.ending import Ending
from streamkeep.streams.runtime.live_state import LiveState
from streamkeep.streams.runtime.loading import TopicCopy
from streamkeep.streams.runtime.loop_calls import on_loop, only_in_this_process
from streamkeep.streams.runtime.misplaced_keys import MisplacedKeys
from streamkeep.streams.runtime.postgres_topics import find_copy, wait_for_copy
from streamkeep.streams.runtime.session import Session
from streamkeep.streams.runtime.source_watch import ColumnWatch
from streamkeep.streams.runtime.state_directory import StateDirectory
from streamkeep.streams.runtime.stop_timeout import CallsOverdue, StopTimeout
from streamkeep.streams.runtime.stopping import GRACE_S, AbandonedError, Stopping
from streamkeep.streams.runtime.worker import RestoreFailed, Worker
from streamkeep.streams.topology.about import About
from streamkeep.streams.topology.graph import Graph
from streamkeep.streams.topology.reprocessing import earliest_windows, plan_lead_in
from streamkeep.streams.warning_codes import WarningCode, warn
from streamkeep_common import errors
from streamkeep_common.client_log import get_logger
from streamkeep_common.platforms import require_real_threads
from streamkeep_common.seams.real.disk import RealDisk

_logger = get_logger(__name__)

_Start = Callable[[], Coroutine[Any, Any, None]]

_REJOIN_S = 0.2

_ENDS_SESSION = (
    errors.DeliveryTimeoutError,
    errors.FencedMemberEpochError,
    errors.PartitionNotOwnedError,
    errors.ProducerFencedError,
    errors.TimedOutError,
    errors.TransactionAbortedError,
    errors.TransactionOutcomeUnknownError,
    errors.UnknownMemberError,
    errors.UnknownTransactionalIdError,
)
"""The errors after which the process rejoins its group and resumes from the last commit, as it does after
retriable errors."""


class _UnfinishedCopyError(Exception):
    """Ends a session before it commits a record whose row may be yet to come. Its argument is the topic."""


class Run:
    """Carries out one call of `App.run`. When the `stopping` event is set, it commits, shuts down and closes
    the client.
    """

    def __init__(
        self, graph: Graph, options: Options, client: Client, stopping: Event, state: LiveState
    ) -> None:
        self.metrics = Metrics(committed_ms=client.clock.now_ms())
        self._state = state
        self._graph = graph
        self._options = options
        self._stopping = stopping
        self._waits = Stopping(stopping, client.clock, GRACE_S)
        self._client = client
        columns = ColumnWatch(graph.app, graph.global_fields, options.accepted, is_everywhere=True)
        self._tables = {
            topic: TopicCopy(client, topic, key, check_batch=columns.check)
            for topic, key in graph.global_topics.items()
        }
        self._followed: list[TopicCopy] = []
        self._copied = set(graph.output_topics)
        """Further tables whose copy need not be awaited."""
        self._directory = StateDirectory(options, RealDisk(), self._client.clock.now_ms)
        self._async_calls = AsyncCalls(self.metrics, client.rng)
        self._stop_timeout = StopTimeout(stopping, options.stop_timeout_ms)
        self._was_signalled = False

    def run(self, was_signalled: Callable[[], bool], *, to_end: bool) -> None:
        require_real_threads("Streams")
        with (
            only_in_this_process(),
            ExitStack() as resources,
            closing(self._directory),
            closing(self._async_calls),
            self._stop_timeout.watching(),
        ):
            resources.callback(on_loop, self._client.close)
            is_finished = False
            try:
                is_finished = self._run(resources, to_end=to_end)
            except CallsOverdue:
                self._warn_of_uncommitted("has cancelled the calls that outlasted its stop_timeout")
            except AbandonedError:
                self._warn_of_uncommitted("has stopped waiting for a read")
        if to_end and not is_finished and (self._was_signalled or was_signalled()):
            raise errors.StoppedError(f"a signal stopped '{self._graph.app}' before the end of its input")

    def _run(self, resources: ExitStack, *, to_end: bool) -> bool:
        """Return True if the run has reached the end of its input, and False if it was stopped."""
        deployment = self._waits.wait_for(deploy, self._client, self._graph, self._options, to_end=to_end)
        environment = self._environment(deployment)
        self._load_tables(resources, deployment, environment)
        self._state.directory = Directory(deployment, self._client.clock, self._stopping)
        ending = Ending(self._client, deployment, self._waits) if to_end else None
        resources.enter_context(handling_stop_signals(self._on_signal))
        awaited = ""
        while not self._stopping.is_set():
            try:
                if awaited:
                    self._waits.wait_for(self._load_copy, awaited)
                    ending, awaited = ending and Ending(self._client, deployment, self._waits), ""
                has_left = self._serve(
                    Session(self._client, deployment, environment, self._directory), ending
                )
                if has_left and ending is not None and ending.wait_for_finish():
                    return True
            except _UnfinishedCopyError as copy:
                awaited = copy.args[0]
            except errors.StreamkeepError as error:
                if not self._can_resume(error, deployment):
                    raise
                self._report_interruption(error)
        return False

    def _load_tables(self, resources: ExitStack, deployment: Deployment, environment: Environment) -> None:
        loads: dict[TopicCopy, _Start] = {table: table.start for table in self._tables.values()}
        if any(count > 1 and is_placed_by_producers(it) for it, count in environment.partitions.items()):
            misplaced = MisplacedKeys(self._client, deployment, environment.misplaced)
            self._state.misplaced_keys, loads[misplaced.about] = misplaced, misplaced.start
        for table, start in loads.items():
            resources.callback(on_loop, table.close)
            Stopping(self._stopping, self._client.clock, grace_s=0).wait_for(start)
        self._followed = list(loads)
        self._state.global_tables = {topic: table.rows for topic, table in self._tables.items()}

    async def _check_copy(self, about: About, topic: str) -> None:
        """Even a copy that has just ended may have rows that the join has not read."""
        if topic in self._copied or (await origin_ids(self._client, [topic]))[topic] in about.whole_tables:
            return
        if (await find_copy(self._client, topic))[0] not in ("empty", "not captured"):
            raise _UnfinishedCopyError(topic)

    async def _load_copy(self, topic: str) -> None:
        if await wait_for_copy(self._client, topic, self._options.accepted):
            self._copied.add(topic)
        if topic in self._tables:
            await self._tables[topic].catch_up()

    def _report_interruption(self, error: errors.StreamkeepError) -> None:
        app = self._graph.app
        if not self._stopping.is_set():
            warn(
                _logger, WarningCode.RESUMING, "'%s' is resuming from its last commit: %s", app, error.message
            )
            on_loop(self._client.clock.sleep, _REJOIN_S)
        if self._stopping.is_set():
            self._warn_of_uncommitted(f"has stopped ({error.message})")

    def _warn_of_uncommitted(self, event: str) -> None:
        text = "'%s' %s, and its latest work may not be committed; its next run resumes from its last commit"
        warn(_logger, WarningCode.UNCOMMITTED_WORK, text, self._graph.app, event)

    def _can_resume(self, error: errors.StreamkeepError, deployment: Deployment) -> bool:
        if isinstance(error, errors.UnknownTopicError) and deployment.chosen_topics.forget():
            # A new session creates a chosen topic again, but would fail forever on any other.
            return not on_loop(deleted_topics, self._client, deployment.chosen_topics.named)
        return error.retriable or isinstance(error, _ENDS_SESSION)

    def _serve(self, session: Session, ending: Ending | None) -> bool:
        """Process records, and return True if this process has done its part of a bounded run."""
        worker = Worker(
            session, None if ending is None else ending.ends, self._state, self._waits, self._stop_timeout
        )
        is_done = False
        try:
            self._waits.wait_for(worker.start)
            with self._stop_timeout.enforced():
                while not (
                    self._stopping.is_set()
                    or worker.must_refill
                    or (is_done := ending is not None and ending.may_leave(worker))
                ):
                    for table in self._followed:
                        table.check()
                    worker.resend_watermarks()
                    worker.run_once()
                worker.commit()
            on_loop(session.purge)
        except RestoreFailed as failed:
            raise failed.error from None
        finally:
            worker.close()
            on_loop(session.close)
        return is_done

    def _environment(self, deployment: Deployment) -> Environment:
        return Environment(
            self._options,
            deployment.layout.partitions,
            deployment.layout.topic_partitions,
            {topic: table.latest for topic, table in self._tables.items()},
            self._client.clock.now_ms,
            self._async_calls,
            self._warn_of_skipped,
            self.metrics,
            self._client.clock.now_ms,
            deployment.max_letter_bytes,
            can_keep_late=lambda: self._waits.wait_for(deployment.chosen_topics.can_keep_late),
            check_copy=lambda topic: self._waits.wait_for(self._check_copy, deployment.about, topic),
            placements=deployment.placements,
            right_versions=deployment.fill_plan.right_versions,
            earliest_windows=earliest_windows(deployment.layout, deployment.about.reprocessing),
            missed_until=deployment.about.missed_until,
            lead_in=plan_lead_in(deployment.layout, deployment.about.reprocessing),
        )

    def _warn_of_skipped(self, description: str) -> None:
        warn(
            _logger,
            WarningCode.RECORD_FAILED,
            "%s (failed records so far: %d)",
            description,
            self.metrics.failed,
        )

    def _on_signal(self) -> None:
        """Stop cleanly on the first Ctrl-C or SIGTERM, and interrupt the run on the second."""
        if self._stopping.is_set():
            raise KeyboardInterrupt
        self._was_signalled = True
        self._stopping.set()
