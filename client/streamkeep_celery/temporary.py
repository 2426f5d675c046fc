"""Deletes temporary queues, such as those of `worker_direct`, once they have neither consumers nor messages.

A consumer that is killed cannot delete its queue. So each notes its queue among the stored bindings, and
deletes those that others have left.

A message that arrives between the last look at a queue and its deletion goes with it, as AMQP's `auto_delete`
allows. A worker may return under its name, so it keeps its own queue if anybody has ever sent to that.
"""

from __future__ import annotations

import logging

from kombu.exceptions import OperationalError

from streamkeep.errors import AuthorizationFailedError, StreamkeepError
from streamkeep_celery.cluster import Cluster
from streamkeep_celery.routes import Binding, is_worker_direct

_NOTE = "auto_delete"
"""The exchange type of a note. It routes nothing in any release, since its exchange has no name."""

_logger = logging.getLogger(__name__)


def note_consumer(cluster: Cluster, queue: str) -> None:
    """Call this after joining a temporary queue, which is then safe from deletion."""
    cluster.bindings.store([Binding("", _NOTE, "", queue)])
    noted = {each.queue for each in cluster.bindings.known() if each.exchange_type == _NOTE and each.queue}
    delete_unused(cluster, noted - {queue}, are_own=False)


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
