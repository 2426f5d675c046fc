"""Finds the quota that applies to a client, and how long the client must wait to stay within it."""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from streamkeep_common.authorization.terms import ANY_PRINCIPAL, WILDCARD
from streamkeep_common.image import Quota
from streamkeep_common.image.access import QUOTA_LIMITS

PRODUCE_BYTES, FETCH_BYTES, REQUESTS, CONNECTIONS = QUOTA_LIMITS

BURST_S = 1.0
"""The burst size of a quota: a client that has been idle may use this many seconds' worth without delay."""

_MIN_PRUNE_SIZE = 1_000


class Limit(NamedTuple):
    """One quota limit, and the clients that share it.

    Clients with equal `Limit` objects share one allowance. If `principal` is None, the allowance is shared
    across all principals. If `client_id` is None, it is shared across all client ids.
    """

    name: str
    value: int
    principal: str | None
    client_id: str | None


def find_limit(
    quotas: Mapping[tuple[str, str], Quota], name: str, principal: str, client_id: str
) -> Limit | None:
    """Return the quota limit called `name` that applies to a client, or None if it has no such limit.

    The most specific quota wins, following Kafka's eight levels of precedence for users and client ids.
    """
    for by_principal in (principal, ANY_PRINCIPAL, ""):
        for by_client in (client_id or WILDCARD, WILDCARD, ""):
            quota = quotas.get((by_principal, by_client))
            if quota is not None and (value := getattr(quota, name)):
                return Limit(
                    name, value, principal if by_principal else None, client_id if by_client else None
                )
    return None


class Buckets:
    """A token bucket for each quota limit. Only the time at which a bucket will be full again is stored."""

    def __init__(self) -> None:
        self._full_at_s: dict[Limit, float] = {}
        self._prune_size = _MIN_PRUNE_SIZE

    def __len__(self) -> int:
        return len(self._full_at_s)

    def take(self, limit: Limit, amount: int, now_s: float) -> float:
        """Take `amount` from the limit's token bucket, which may go negative.

        Returns the seconds until the bucket is no longer negative, which is how long the client must wait.
        """
        if len(self._full_at_s) >= self._prune_size:
            self._full_at_s = {key: at_s for key, at_s in self._full_at_s.items() if at_s > now_s}
            self._prune_size = max(_MIN_PRUNE_SIZE, 2 * len(self._full_at_s))
        full_at_s = max(self._full_at_s.get(limit, now_s), now_s) + amount / limit.value
        self._full_at_s[limit] = full_at_s
        return max(0.0, full_at_s - (now_s + BURST_S))
