"""Deletes temporary queues, such as those of `worker_direct`, once they have neither consumers nor messages.

A consumer that is killed cannot delete its queue. So each notes its queue among the stored bindings, and
deletes those that others have left.

A message that arrives between the last look at a queue and its deletion is sent again, which brings the queue
back. A worker may return under its name, so it keeps its own queue if anybody has ever sent to that.
"""

from __future__ import annotations

import logging
import time

from kombu.exceptions import OperationalError

from streamkeep.errors import AuthorizationFailedError, StreamkeepError
from streamkeep_celery.cluster import Cluster
from streamkeep_celery.routes import Binding, is_worker_direct

GRACE_MS = 60_000
"""A client may consume from its queue for replies only while it waits for one. Others leave that queue alone
for between half of this time and all of it after each use.
"""
_NOTE = "auto_delete"
"""The exchange type of a note. It routes nothing in any release, since its exchange has no name."""

_logger = logging.getLogger(__name__)


def note_consumer(cluster: Cluster, queue: str) -> None:
    """Call this after joining a temporary queue, which is then safe from deletion."""
    now_ms = time.time() * 1_000  # noqa: TID251 - a record's timestamp is from the wall clock
    ages_ms = {
        each.queue: now_ms - written_ms
        for each, written_ms in cluster.bindings.timestamps_ms().items()
        if each.exchange_type == _NOTE and each.queue is not None
    }
    if ages_ms.pop(queue, GRACE_MS) >= GRACE_MS / 2:
        cluster.bindings.write([Binding("", _NOTE, "", queue)])
    others = {name for name, age_ms in ages_ms.items() if age_ms >= GRACE_MS or is_worker_direct(name)}
    delete_unused(cluster, others, are_own=False)


def delete_unused(cluster: Cluster, queues: set[str], *, are_own: bool) -> None:
    """A failure is only logged, since the next consumer of a temporary queue tries again."""
    try:
        for queue in sorted(queues):
            if cluster.topics.delete_if_unused(queue, only_if_new=are_own and is_worker_direct(queue)):
                cluster.bindings.remove([each for each in cluster.bindings.known() if each.queue == queue])
    except AuthorizationFailedError as error:
        _logger.warning(
            "the unused temporary queue '%s' stays; to have it deleted, give its consumers the right "
            "`delete` on its topic and group: %s",
            queue,
            error.message,
        )
    except (StreamkeepError, OperationalError) as error:
        _logger.warning("the temporary queue '%s' stays for now: %s", queue, error)
