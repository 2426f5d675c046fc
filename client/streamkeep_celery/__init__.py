"""A transport for kombu, with which Celery uses Streamkeep as its broker.

    app = Celery("shop", broker="streamkeep://localhost:7101")

kombu finds it through `streamkeep_kombu`. Importing this package registers the URL's scheme too, and connects
to nothing.
"""

import os

from celery import signals
from kombu.transport import TRANSPORT_ALIASES

from streamkeep_celery import cluster, starting
from streamkeep_celery.errors import ClusterUnavailableError, RefusedError, UnroutableError
from streamkeep_celery.transport import Transport

__all__ = ["ClusterUnavailableError", "RefusedError", "Transport", "UnroutableError"]


def _prepare_worker(sender: object, **_details: object) -> None:
    """Celery calls this before it decides which of a worker's steps to run."""
    from celery.worker.consumer import Gossip, Mingle

    # Celery runs these steps only on the transports that it lists. Through mingle, a new worker learns which
    # tasks are revoked.
    Mingle.compatible_transports.add(Transport.driver_type)
    Gossip.compatible_transports.add(Transport.driver_type)
    # A test's worker shares its process with the test, whose calls must not wait out an outage.
    if type(sender).__module__ != "celery.contrib.testing.worker":
        cluster.THIS_PROGRAM.is_worker, cluster.THIS_PROGRAM.main_pid = True, os.getpid()


def _prepare_child(**_details: object) -> None:
    """A child that is spawned instead of forked inherits nothing."""
    cluster.THIS_PROGRAM.is_worker = True


TRANSPORT_ALIASES["streamkeep"] = "streamkeep_celery:Transport"
signals.worker_init.connect(_prepare_worker)
signals.worker_process_init.connect(_prepare_child)
signals.task_received.connect(starting.guard)
