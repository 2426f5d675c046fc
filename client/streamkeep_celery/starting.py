"""Makes Celery's worker ask the transport just before each task begins.

Celery reserves tasks long before that, and acknowledges them only after it has begun them. Without this step
it would run tasks that have since gone to another worker, and a failure could make any task begin twice.
"""

from __future__ import annotations

import logging
from functools import partial
from typing import Any
from weakref import WeakSet

from streamkeep_celery.intake import Ticket

LOSS_CHECK_S = 1.0

_logger = logging.getLogger(__name__)
_prepared: WeakSet[Any] = WeakSet()


def guard(sender: Any, request: Any, **_details: object) -> None:
    """Handles Celery's signal `task_received`, whose sender is the worker's consumer."""
    from streamkeep_celery.endings import accounted  # Only a worker needs Celery's modules for workers.

    if _ticket_of(request) is None:
        return
    request.__class__ = accounted(request.__class__)
    if sender not in _prepared:
        _prepared.add(sender)
        _prepare(sender)
    if sender.pool.uses_semaphore:  # Celery hands a task to such a pool only when a child is free.
        request.execute_using_pool = partial(_send_to_child, sender, request, is_retry=False)
    else:  # The other pools report a task as accepted from the thread that is about to run it.
        request.on_accepted = partial(_run_here, sender, request)


def _ticket_of(request: Any) -> Ticket | None:
    ticket: Ticket | None = getattr(getattr(request, "message", None), "ticket", None)
    return ticket


def _prepare(consumer: Any) -> None:
    pool = consumer.pool
    if pool.uses_semaphore and pool.flush is not None:
        pool.flush = partial(_flush_unsent, pool, pool.flush)
    if consumer.app.conf.worker_cancel_long_running_tasks_on_connection_loss:
        consumer.timer.call_repeatedly(LOSS_CHECK_S, _cancel_lost, (pool,))


def _send_to_child(consumer: Any, request: Any, pool: Any, *, is_retry: bool, **options: Any) -> Any:
    """This runs in the event loop, which must not wait. A task that cannot begin yet keeps its free child."""
    from celery.exceptions import TaskRevokedError

    del request.execute_using_pool
    ticket: Ticket = request.message.ticket
    verdict = ticket.ask(is_early=not request.task.acks_late)
    if verdict == "begin":
        return request.execute_using_pool(pool, **options)
    # Celery's handler of this error turns to the next task by recursion, so each gets a turn of the loop.
    if verdict == "gone" and is_retry:
        _withdraw(request)
        raise TaskRevokedError(request.id)
    request.execute_using_pool = partial(_send_to_child, consumer, request, is_retry=True)
    ticket.when_decided(partial(consumer.controller._process_task, request))
    return None


def _run_here(consumer: Any, request: Any, *details: Any, **named: Any) -> None:
    from celery.worker import state

    del request.on_accepted
    ticket: Ticket = request.message.ticket
    is_early, verdict = not request.task.acks_late, "wait"
    try:
        while (verdict := ticket.ask(is_early=is_early)) == "wait":
            # These are exit codes. A stopping worker does not sit out an outage to begin a task.
            if not ticket.wait() and (state.should_stop, state.should_terminate) != (None, None):
                break
    finally:
        if verdict != "begin":
            _withdraw(request)
    if verdict != "begin":
        raise _quiet_end(consumer.pool, request)
    request.on_accepted(*details, **named)


def _quiet_end(pool: Any, request: Any) -> BaseException:
    """Return an exception that keeps a task from running, and that the pool neither logs nor reports."""
    if pool.is_green:
        from greenlet import GreenletExit as Ending
    else:
        from celery.exceptions import TaskRevokedError as Ending  # type: ignore[no-redef,unused-ignore]
    ending: BaseException = Ending(request.id)
    return ending


def _withdraw(request: Any) -> None:
    """Have Celery forget a task without storing a result for it, and hand it back if it is still held."""
    from celery.worker import state

    _logger.info("task %s[%s] is left to another worker", request.name, request.id)
    state.task_ready(request)
    request.message.ticket.settle("release")


def _flush_unsent(pool: Any, flush: Any) -> None:
    """At a shutdown or reconnection, Celery forgets the tasks that no child has confirmed yet. But those that
    have been written to a child do run, and would run again elsewhere.
    """
    children = pool._pool
    for job in [each for each in children._cache.values() if not each.accepted()]:
        writer = getattr(job, "_writer", None)
        is_half_written = writer is not None and writer() in children._active_writers
        if job._write_to is not None and (pool.active or not is_half_written):
            job._accepted = True
        elif (ticket := _ticket_of(getattr(job._accept_callback, "__self__", None))) is not None:
            ticket.settle("release")
    flush()


def _cancel_lost(pool: Any) -> None:
    """The SDK reconnects by itself, so a lost lease takes the place of Celery's lost connection."""
    from celery.worker import state

    for request in list(state.active_requests):
        if request.task.acks_late and (ticket := _ticket_of(request)) is not None and ticket.is_lost:
            _logger.warning("task %s[%s] is cancelled, because it is lost", request.name, request.id)
            ticket.settle("release")
            request.cancel(pool)
