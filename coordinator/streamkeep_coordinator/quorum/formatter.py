"""Formats the data directory when this coordinator creates or joins a cluster.

Formatting runs to completion even if its caller is cancelled. Otherwise the state on disk and in memory could
disagree.
"""

from __future__ import annotations

import asyncio
import base64
import logging
from collections.abc import Callable, Coroutine
from functools import partial
from random import Random
from typing import Any, TypeVar

from streamkeep_common.errors import ClusterMismatchError, InvalidQuorumChangeError, StreamkeepError
from streamkeep_common.seams import Clock, Worker
from streamkeep_coordinator.metadata.cluster import create_cluster
from streamkeep_coordinator.quorum.local import LocalCoordinator
from streamkeep_coordinator.raft import HardState
from streamkeep_coordinator.storage.directory import DataDirectory
from streamkeep_coordinator.storage.storage import Storage
from streamkeep_proto.v1.metadata_pb2 import MetadataEntry, QuorumMember, QuorumRecord
from streamkeep_proto.v1.raft_pb2 import RaftEntry

CLUSTER_ID_BYTES = 16
FIRST_EPOCH = 1
FIRST_STATE = HardState(term=1, vote=0, committed_index=0)

T = TypeVar("T")

_logger = logging.getLogger(__name__)


class Formatter:
    """Formats the data directory, which assigns it to a cluster. A directory is formatted only once.

    `worker` must be the worker that writes the Raft log. `on_cluster_created` receives a new cluster's first
    entry once it is durable. `on_failure` receives a disk error or an unexpected exception, after which the
    state on disk is unknown.
    """

    def __init__(
        self,
        directory: DataDirectory,
        storage: Storage,
        local: LocalCoordinator,
        *,
        worker: Worker,
        clock: Clock,
        rng: Random,
        on_cluster_created: Callable[[RaftEntry], None],
        on_failure: Callable[[Exception], None],
    ) -> None:
        self._directory = directory
        self._storage = storage
        self._worker = worker
        self._local = local
        self._clock = clock
        self._rng = rng
        self._on_cluster_created = on_cluster_created
        self._on_failure = on_failure
        self._lock = asyncio.Lock()
        self._tasks: dict[asyncio.Task[Any], None] = {}

    async def join(self, cluster_id: str, cluster_epoch: int) -> None:
        """Make this coordinator, whose log is still empty, part of the given cluster.

        Raises ClusterMismatchError if it has already joined a different cluster or cluster epoch.
        """
        await self._run_to_end(partial(self._join, cluster_id, cluster_epoch))

    async def create_cluster(self, members: list[QuorumMember]) -> str:
        """Create a cluster and return its id. Raises InvalidQuorumChangeError if there already is one.

        The first log entry is written before the cluster id is stored in the identity file. After a crash in
        between, the directory belongs to no cluster, and the next startup moves its files aside.
        """
        return await self._run_to_end(partial(self._create_cluster, members))

    async def _run_to_end(self, work: Callable[[], Coroutine[Any, Any, T]]) -> T:
        task = asyncio.create_task(self._run_locked(work))
        self._tasks[task] = None
        task.add_done_callback(self._ended)
        return await asyncio.shield(task)

    def _ended(self, task: asyncio.Task[Any]) -> None:
        """Log or report the error of a finished formatting task, whose caller may no longer be waiting."""
        del self._tasks[task]
        error = None if task.cancelled() else task.exception()
        if isinstance(error, StreamkeepError):
            _logger.warning("coordinator %d could not join or create a cluster: %s", self._local.id, error)
        elif isinstance(error, Exception):
            self._on_failure(error)

    async def _run_locked(self, work: Callable[[], Coroutine[Any, Any, T]]) -> T:
        async with self._lock:
            return await work()

    async def _join(self, cluster_id: str, cluster_epoch: int) -> None:
        if not self._local.is_formatted:
            await self._format(cluster_id, cluster_epoch)
            _logger.info("coordinator %d joined cluster %s", self._local.id, cluster_id)
            return
        own = self._local.identity
        if (own.cluster_id, own.cluster_epoch) != (cluster_id, cluster_epoch):
            raise ClusterMismatchError(
                f"this coordinator cannot join cluster {cluster_id} (cluster epoch {cluster_epoch}): it has "
                f"already joined cluster {own.cluster_id} (cluster epoch {own.cluster_epoch})"
            )

    async def _create_cluster(self, members: list[QuorumMember]) -> str:
        if self._local.is_formatted:
            raise InvalidQuorumChangeError(
                f"this coordinator already belongs to cluster {self._local.identity.cluster_id}"
            )
        cluster_id = _new_cluster_id(self._rng)
        entry = self._first_entry(cluster_id, QuorumRecord(cluster_epoch=FIRST_EPOCH, members=members))
        write = partial(self._storage.write, hard_state=FIRST_STATE, truncate_from=0, entries=[entry])
        await self._worker.run(write)
        await self._format(cluster_id, FIRST_EPOCH)
        self._on_cluster_created(entry)
        _logger.info("coordinator %d created cluster %s", self._local.id, cluster_id)
        return cluster_id

    async def _format(self, cluster_id: str, cluster_epoch: int) -> None:
        self._local.identity = await self._worker.run(
            partial(self._directory.format, cluster_id, cluster_epoch)
        )

    def _first_entry(self, cluster_id: str, quorum: QuorumRecord) -> RaftEntry:
        records = create_cluster(cluster_id, quorum).records
        entry = MetadataEntry(index=1, term=FIRST_STATE.term, time_ms=self._clock.now_ms(), records=records)
        return RaftEntry(index=1, term=FIRST_STATE.term, data=entry.SerializeToString(), quorum=quorum)


def _new_cluster_id(rng: Random) -> str:
    """Return a random id of 22 URL-safe base64 characters."""
    return base64.urlsafe_b64encode(rng.randbytes(CLUSTER_ID_BYTES)).rstrip(b"=").decode()
