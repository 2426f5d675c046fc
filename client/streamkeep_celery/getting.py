"""Takes single messages from a work queue, for programs that ask for each one instead of consuming."""

from __future__ import annotations

from streamkeep.blocking import QueueConsumer
from streamkeep_celery.cluster import Cluster
from streamkeep_celery.moving import Mover
from streamkeep_celery.sides import Ordering
from streamkeep_celery.tasks import Task, opened

WAIT_MS = 100


class Getter:
    """A worker of one queue and its side topics. Its methods raise the SDK's errors."""

    def __init__(self, cluster: Cluster, queue: str, ordering: Ordering) -> None:
        self._cluster, self._queue = cluster, queue
        self._topic = cluster.options.names.of_queue(queue)
        self._mover = Mover(cluster, self._topic, ordering, self._worker)
        self._workers: dict[str, QueueConsumer[bytes, bytes]] = {"": cluster.join(queue)}

    def get(self) -> Task | None:
        """Return the oldest message with the highest priority, if any is due."""
        while (task := self._take("")) is not None:
            if self._mover.sort([task]).staying:
                return task
        endings = self._cluster.topics.sides([self._topic])[self._topic]
        return next(filter(None, map(self._take, endings)), None)

    def close(self) -> None:
        for worker in self._workers.values():
            worker.close()

    def _take(self, ending: str) -> Task | None:
        while jobs := self._worker(ending).take(1, timeout_ms=WAIT_MS):
            if (task := opened(self._cluster, jobs[0])) is not None:
                return task
        return None

    def _worker(self, ending: str) -> QueueConsumer[bytes, bytes]:
        if ending not in self._workers:
            self._workers[ending] = self._cluster.join(self._queue, ending)
        return self._workers[ending]
