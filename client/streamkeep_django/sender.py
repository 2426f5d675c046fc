"""The thread that sends a backend's outbox to the cluster, so that no request waits for that.

A process sends for the queue names that it has enqueued to. A worker also polls for its own, and so finds the
entries that other processes have left behind.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import contextmanager, suppress
from math import inf
from typing import Protocol

from django.db import Error, connections, transaction

from streamkeep.blocking import Delivery, Producer
from streamkeep.blocking.producer import close_quietly
from streamkeep.errors import ClosedError, DeliveryTimeoutError, StreamkeepError
from streamkeep_common.client_log import get_logger
from streamkeep_common.seams.real.clock import RealClock
from streamkeep_django import outbox
from streamkeep_django.database import task_database
from streamkeep_django.models import OutboxEntry
from streamkeep_django.project_sentry import stop_tracing_this_thread
from streamkeep_django.times import aware

POLL_S = 1.0
"""How often a worker looks for entries, and how soon any sender tries again after an outage."""
RENEW_S = 2.0
CLOSE_S = 2.0
"""How long a process that ends goes on claiming entries. Workers send what is left."""
FINISH_S = 10.0
"""How long it then waits for the jobs that are on their way, which a worker would otherwise send again."""
RELEASE_S = 2.0
WARNING_INTERVAL_S = 60.0

_clock = RealClock()
_logger = get_logger("streamkeep.django")


class Results(Protocol):
    """What a sender asks of the stored results."""

    def mark_sent(self, result_ids: Collection[str]) -> None: ...

    def settle_cancelled(self, result_ids: Collection[str]) -> set[str]: ...


class Sender:
    """Sends the entries of one backend. It owns `producer`. `topic_of` gives a queue name's topic."""

    def __init__(
        self, backend: str, topic_of: Callable[[str], str], producer: Producer, results: Results | None
    ) -> None:
        self._backend = backend
        self._topic_of = topic_of
        self._producer = producer
        self._results = results
        self._stored: list[OutboxEntry] = []
        """Entries whose jobs the cluster has. They stay here until the database has deleted them."""
        self._changed = threading.Condition()
        """Guards the next four attributes."""
        self._woken: set[str] = set()
        self._polled: set[str] = set()
        self._is_closing = False
        self._thread: threading.Thread | None = None
        self._claiming = threading.Lock()
        """Held together with a claim."""
        self._may_claim = True
        self._renewed_s = -inf
        self._warned_s: dict[str, float] = {}

    def wake(self, queue_name: str) -> None:
        """Have a committed entry sent. This does not wait for the cluster, except in a test's transaction."""
        if connections[task_database()].in_atomic_block:
            # A TestCase only pretends to commit, so no other thread would ever see the entry.
            while self._send_some(queue_name):
                pass
            return
        with self._changed:
            self._woken.add(queue_name)
            self._notify()

    @contextmanager
    def polling(self, queue_names: Collection[str]) -> Iterator[None]:
        """During the block, also send what other processes have committed for these queue names."""
        with self._changed:
            self._polled = set(queue_names)
            self._notify()
        try:
            yield
        finally:
            with self._changed:
                self._polled = set()

    def close(self) -> None:
        with self._changed:
            self._is_closing = True
            self._changed.notify()
        if self._thread is not None:
            self._thread.join(CLOSE_S)
        self._may_claim = False
        if self._claiming.acquire(timeout=FINISH_S):
            self._claiming.release()
        # The thread's waits then fail, and it releases its claim. What was not delivered stays in the outbox.
        close_quietly(self._producer, timeout_ms=0)
        if self._thread is not None:
            self._thread.join(RELEASE_S)

    def _notify(self) -> None:
        if self._thread is None and not self._is_closing:
            self._producer.start()  # This starts threads, which Python refuses once the process is ending.
            self._thread = threading.Thread(target=self._run, name="streamkeep-outbox", daemon=True)
            self._thread.start()
        self._changed.notify()

    # --- the thread ---

    def _run(self) -> None:
        backlog: set[str] = set()
        failed: set[str] = set()
        stop_tracing_this_thread()
        try:
            while queue_names := self._next_round(backlog, failed):
                backlog, failed = set(), set()
                for name in sorted(queue_names):
                    try:
                        if self._send_some(name):
                            backlog.add(name)
                    except Exception as error:  # The entries stay, and other queues must go on.
                        failed.add(name)
                        self._report_delay(name, error)
                if failed or not (backlog or self._polled):
                    connections.close_all()  # Only this thread's, which may be broken or long unused.
                _return_pooled_connection()
        finally:
            connections.close_all()

    def _next_round(self, backlog: set[str], failed: set[str]) -> set[str]:
        """Wait until there may be something to send, and return its queue names, or none at the end."""
        with self._changed:
            while True:
                if not (backlog or self._woken or self._is_closing):
                    self._changed.wait(POLL_S if failed or self._polled else None)
                names, self._woken = backlog | self._woken, set()
                if self._is_closing:
                    return names
                if names := names | failed | self._polled:
                    return names

    def _send_some(self, queue_name: str) -> bool:
        """Send the next entries of a queue name, and return whether more may be waiting."""
        self._remove_stored()
        if not (ids := outbox.available(self._backend, queue_name)):
            return False
        topic = self._topic_of(queue_name)
        _return_pooled_connection()
        self._producer.start()
        self._producer.partitions_for(topic)  # Its first call can take long, so it precedes the claim.
        with self._claiming:
            if not self._may_claim:
                raise ClosedError("the sender is closed")
            self._send_claimed(outbox.Claim(ids), topic)
        return len(ids) == outbox.ENTRIES_AT_A_TIME

    def _send_claimed(self, claim: outbox.Claim, topic: str) -> None:
        self._renewed_s = _clock.monotonic()
        try:
            wanted = self._without_cancelled(claim.entries)
            self._deliver(claim, topic, [each for each in wanted if not each.refusals])
            # A topic refuses a whole batch, so each of these must be judged alone.
            for each in [each for each in wanted if each.refusals]:
                self._deliver(claim, topic, [each])
        except BaseException:
            self._remove_stored()  # Otherwise another sender would repeat them at once.
            claim.release()
            raise

    def _without_cancelled(self, entries: list[OutboxEntry]) -> list[OutboxEntry]:
        if self._results is None:
            return entries
        cancelled = self._results.settle_cancelled([each.result_id for each in entries])
        if cancelled:
            outbox.remove([each for each in entries if each.result_id in cancelled])
        return [each for each in entries if each.result_id not in cancelled]

    def _deliver(self, claim: outbox.Claim, topic: str, entries: Sequence[OutboxEntry]) -> None:
        """Send the entries and store their outcomes. Raises if an outage has left any without one."""
        deliveries: list[tuple[OutboxEntry, Delivery]] = []
        failures: list[tuple[OutboxEntry, Exception]] = []
        for each in entries:
            self._keep(claim)
            try:
                deliveries.append(
                    (each, self._producer.send(topic, each.call.encode(), due=aware(each.run_after)))
                )
            except Exception as error:  # An interceptor may raise anything.
                failures.append((each, error))
                if _is_outage(error):
                    break
        for each, delivery in deliveries:
            if (failure := self._outcome_of(delivery, claim)) is None:
                self._stored.append(each)
            else:
                failures.append((each, failure))
        self._remove_stored()
        for each, reason in sorted(failures, key=lambda failed: _is_outage(failed[1])):
            if _is_outage(reason):
                raise reason
            claim.refuse(each, reason)
            self._report_refusal(each, reason)

    def _remove_stored(self) -> None:
        if not self._stored:
            return
        with transaction.atomic(using=task_database()):
            outbox.remove(self._stored)
            if self._results is not None:
                self._results.mark_sent([each.result_id for each in self._stored])
        self._stored = []

    def _outcome_of(self, delivery: Delivery, claim: outbox.Claim) -> StreamkeepError | None:
        while not delivery.done():
            self._keep(claim)
            with suppress(TimeoutError, StreamkeepError):  # The latter is returned.
                delivery.result(timeout_ms=round(RENEW_S * 1_000))
        return delivery.exception()

    def _keep(self, claim: outbox.Claim) -> None:
        """Prepare for a wait. It must go on if the database fails, because the jobs may be stored anyway."""
        if (now_s := _clock.monotonic()) - self._renewed_s >= RENEW_S:
            self._renewed_s = now_s
            try:
                claim.renew()
            except Error as error:
                if self._may_warn("renewal"):
                    _logger.warning("cannot renew a claim in the outbox, so tasks may run twice: %s", error)
        _return_pooled_connection()

    def _report_delay(self, queue_name: str, error: Exception) -> None:
        if self._is_closing:
            message = "this process ends while tasks of '%s' may be in the outbox; a worker will send them"
            _logger.warning(message, queue_name)
        elif self._may_warn(f"delay {queue_name}"):
            _logger.warning("cannot send the outbox's tasks of '%s', will retry: %s", queue_name, error)

    def _report_refusal(self, entry: OutboxEntry, error: Exception) -> None:
        if self._may_warn(f"refusal {entry.queue_name}"):
            message = (
                "the task with the id %s of '%s' is refused, and stays in the outbox until the cause is "
                "mended: %s"
            )
            _logger.error(message, entry.result_id, entry.queue_name, error)

    def _may_warn(self, subject: str) -> bool:
        if (now_s := _clock.monotonic()) < self._warned_s.get(subject, -inf) + WARNING_INTERVAL_S:
            return False
        self._warned_s[subject] = now_s
        return True


def _return_pooled_connection() -> None:
    """Leave it to the tasks and requests while the sender waits. A pool has only four by default."""
    connection = connections[task_database()]
    if connection.settings_dict["OPTIONS"].get("pool") and not connection.in_atomic_block:
        connection.close()


def _is_outage(error: Exception) -> bool:
    """Return whether the error says nothing about the entry that has met it."""
    return isinstance(error, ClosedError | DeliveryTimeoutError) or bool(getattr(error, "retriable", False))
