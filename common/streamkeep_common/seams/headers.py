"""Converts an RPC's headers to and from the ASCII name and value pairs that gRPC and direct TCP carry."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final
from urllib.parse import quote, unquote

from streamkeep_common.seams.network import NO_HEADERS, Headers

AUTHORIZATION: Final = "authorization"
CLIENT_ID: Final = "streamkeep-client-id"
RENEWAL_ID: Final = "streamkeep-renewal-id"
FORWARDED_FOR: Final = "streamkeep-forwarded-for"
FORWARDED_GROUPS: Final = "streamkeep-forwarded-groups"
MAX_CLIENT_ID_CHARACTERS: Final = 255
MAX_RENEWAL_ID_CHARACTERS: Final = 64

_NAMES: Final = (AUTHORIZATION, CLIENT_ID, RENEWAL_ID, FORWARDED_FOR, FORWARDED_GROUPS)


def to_pairs(headers: Headers) -> tuple[tuple[str, str], ...]:
    if headers is NO_HEADERS:
        return ()
    client_id = quote(headers.client_id[:MAX_CLIENT_ID_CHARACTERS], errors="replace")
    values = (
        headers.authorization,
        client_id,
        headers.renewal_id,
        headers.forwarded_for,
        headers.forwarded_groups,
    )
    return tuple(pair for pair in zip(_NAMES, values, strict=True) if pair[1])


def from_pairs(pairs: Iterable[tuple[str, str | bytes]]) -> Headers:
    """Build headers from name and value pairs, ignoring unknown names."""
    known = {name: str(value) for name, value in pairs if name in _NAMES}
    if not known:
        return NO_HEADERS
    return Headers(
        known.get(AUTHORIZATION, ""),
        unquote(known.get(CLIENT_ID, ""))[:MAX_CLIENT_ID_CHARACTERS],
        known.get(RENEWAL_ID, "")[:MAX_RENEWAL_ID_CHARACTERS],
        known.get(FORWARDED_FOR, ""),
        known.get(FORWARDED_GROUPS, ""),
    )
