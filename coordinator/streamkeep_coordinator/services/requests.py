"""Request validation shared by all services."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TypeVar

from google.protobuf.message import Message

from streamkeep_common.errors import ClusterMismatchError
from streamkeep_common.seams import RpcError, ServerStream, Status
from streamkeep_common.seams.running_time import RunningTimeout
from streamkeep_coordinator.metadata.limits import MAX_ITEMS_PER_REQUEST

Q = TypeVar("Q", bound=Message)
P = TypeVar("P", bound=Message)

MAX_ECHO = 4_096
"""The maximum length of a name in a request. Responses repeat even invalid names, so this bounds their size.
"""

FIRST_MESSAGE_TIMEOUT_S = 3.0
"""How long to wait for the first request before closing a stream."""


async def first_message(stream: ServerStream[Q, P]) -> Q | None:
    """Return the first message, or None if the stream ends. Raises RpcError(DEADLINE_EXCEEDED) on timeout."""
    try:
        async with RunningTimeout(FIRST_MESSAGE_TIMEOUT_S):
            return await stream.receive()
    except TimeoutError:
        raise RpcError(
            Status.DEADLINE_EXCEEDED, f"no request arrived on the stream within {FIRST_MESSAGE_TIMEOUT_S} s"
        ) from None


def check_cluster_epoch(seen: int, own: int) -> None:
    """Raise ClusterMismatchError if the caller has seen a newer cluster epoch than this coordinator's own.

    An operator has then replaced the quorum by force, and this coordinator's metadata is obsolete.
    """
    if seen > own:
        raise ClusterMismatchError(
            "this coordinator's metadata is obsolete: the cluster was recovered by force and is now at "
            f"cluster epoch {seen}, but this coordinator is still at {own}",
            advice=(
                "Use the coordinators of that epoch or, if this one was restored from a backup because they "
                "are lost, stop it and run `streamctl coordinator recover --force-new-cluster "
                f"--after-epoch {seen} --data-dir DIR`."
            ),
        )


def check_topics(topics: Sequence[str | bytes]) -> None:
    """Raise RpcError(INVALID_ARGUMENT) if a request lists too many names or ids, or one that is too long.

    Despite its name, this also checks lists of groups and transactional ids.
    """
    if len(topics) > MAX_ITEMS_PER_REQUEST:
        raise RpcError(
            Status.INVALID_ARGUMENT,
            f"the request lists {len(topics)} names or ids, but the limit is {MAX_ITEMS_PER_REQUEST}: "
            "split it into several requests",
        )
    longest = max(map(len, topics), default=0)
    if longest > MAX_ECHO:
        raise RpcError(
            Status.INVALID_ARGUMENT,
            f"the request has a name or id of {longest} characters, which is too long",
        )
