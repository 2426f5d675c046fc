"""Ties a producer id to its owner, so that one client cannot fence another or write in its transaction.

The owner is the transactional id or, for a producer without one, the principal. Bits 40 to 62 of a producer
id hold a hash of the owner, so every broker can check ownership without stored state. Clients treat the id as
opaque.

A broker without an authorizer issues ids with zeros in those bits. Any client may use such an id, so running
producers keep working when authorization is turned on.
"""

from __future__ import annotations

from hashlib import sha256

_COUNTER_BITS = 40
_TAGS = (1 << 23) - 1


def bind_producer_id(producer_id: int, *, principal: str = "", transactional_id: str = "") -> int:
    assert producer_id >> _COUNTER_BITS == 0, "the cluster's producer ids are used up"
    return _tag(principal, transactional_id) << _COUNTER_BITS | producer_id


def unbound_producer_id(producer_id: int) -> int:
    """Return the id as the cluster allocated it, without its owner."""
    return producer_id & ((1 << _COUNTER_BITS) - 1)


def may_use_producer_id(producer_id: int, *, principal: str, transactional_id: str) -> bool:
    return producer_id >> _COUNTER_BITS in (0, _tag(principal, transactional_id))


def _tag(principal: str, transactional_id: str) -> int:
    owner = f"TransactionalId:{transactional_id}" if transactional_id else principal
    return int.from_bytes(sha256(owner.encode()).digest()[:8]) % _TAGS + 1
