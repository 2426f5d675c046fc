"""Authorizes writes batch by batch, so that a refusal does not affect the rest of the produce stream."""

from __future__ import annotations

from streamkeep_common.access.caller import Caller, Refusal
from streamkeep_common.authorization.producer_ids import may_use_producer_id
from streamkeep_common.authorization.terms import MAX_RESOURCE_NAME, TRANSACTIONAL_ID, WRITE

MAX_REMEMBERED = 1_000


class WritePermits:
    """Authorizes the batches of one produce stream, caching successful checks until the ACLs change."""

    def __init__(self, caller: Caller) -> None:
        self._caller = caller
        self._authorizer = caller.policy.authorizer()
        self._allowed: set[tuple[bytes, int, str]] = set()

    def check(self, topic_id: bytes, producer_id: int, transactional_id: str) -> None:
        """Raise if the batch is not authorized. `transactional_id` is empty outside a transaction."""
        caller, key = self._caller, (topic_id, producer_id, transactional_id)
        authorizer = caller.policy.authorizer()
        if authorizer is self._authorizer and key in self._allowed:
            return
        if authorizer is not self._authorizer or len(self._allowed) >= MAX_REMEMBERED:
            self._authorizer = authorizer
            self._allowed.clear()
        if refusal := caller.check_topic_id(WRITE, topic_id) or check_producer(
            caller, producer_id, transactional_id
        ):
            raise refusal
        if len(transactional_id) <= MAX_RESOURCE_NAME:  # a prefix rule could also allow a huge id
            self._allowed.add(key)


def check_producer(caller: Caller, producer_id: int, transactional_id: str) -> Refusal:
    """Return an error unless the caller may write with this producer id and transactional id."""
    if transactional_id and (refusal := caller.check(WRITE, TRANSACTIONAL_ID, transactional_id)):
        return refusal
    if may_use_producer_id(producer_id, principal=caller.principal, transactional_id=transactional_id):
        return None
    return caller.refuse(f"producer id {producer_id} belongs to another principal or transactional id")
