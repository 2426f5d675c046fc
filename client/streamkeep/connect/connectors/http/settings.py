"""The settings of the `http` sink."""

from __future__ import annotations

import re
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Annotated, Literal, TypeAlias

import httpx2
from msgspec import Meta

from streamkeep.connect import Secret
from streamkeep.connect.connectors.http.responses import BadRecordRule
from streamkeep.connect.schemas import RegistrySettings
from streamkeep.connect.second_copies import OnSecondCopy
from streamkeep_common.limits import MIB

KeyFormat: TypeAlias = Literal["plain", "json"]

_OWN_HEADERS = ("accept-encoding", "content-length", "idempotency-key", "transfer-encoding")
_CREDENTIAL_HEADERS = ("authorization", "cookie")


@dataclass(kw_only=True)
class Settings(RegistrySettings):
    url: str
    """The `http://` or `https://` URL to post to. `user:password@` in it is sent as Basic authentication."""
    format: Literal["record", "jsonl"] = "record"
    """`record` sends each value unchanged, in a request of its own. `jsonl` sends batches of JSON lines."""
    envelope: bool | None = None
    """Send `{"topic": ..., "key": ..., "value": ..., "deleted": false}` in place of each value, which must be
    JSON. A tombstone is then sent too, with `"deleted": true`. With `false`, tombstones are skipped.
    If it is not set, the sink refuses a table."""
    key_format: KeyFormat = "plain"
    """With `envelope`: `plain` embeds a key that is a JSON object or array, and sends any other as a string.
    `json` embeds every key, for keys such as `7` or `"2024-03-25"` with its quotes."""
    on_second_copy: OnSecondCopy = "stop"
    """Without `envelope`: what to do when the `postgres` source copies a table again: stop, or send the rows
    a second time."""
    headers: dict[str, str] = field(default_factory=dict)
    """Headers for every request. The default `Content-Type` is `application/json`, or `application/x-ndjson`
    for `jsonl`."""
    secret_headers: dict[str, Secret] = field(default_factory=dict)
    """Headers with credentials, such as `Authorization`."""
    bad_records: list[BadRecordRule] = field(default_factory=list)
    """The responses that reject a record; all other failures are retried. Each has a `status` or a list of
    them, and can have two regular expressions: `text` is searched for in the body, and `header` must match a
    whole `Name` or `Name: value`. The statuses 400 and 500 need one of the two."""
    batch_records: Annotated[int, Meta(ge=1)] = 100_000
    """With `jsonl`, a partition's batch is sent when it has this many records."""
    batch_bytes: Annotated[int, Meta(ge=1, le=64 * MIB)] = 8 * MIB
    """A batch is also sent when it reaches this size."""
    batch_wait_s: Annotated[float, Meta(ge=0, le=3_600)] = 1
    """A batch is also sent when it has waited this long."""
    timeout_s: Annotated[float, Meta(gt=0, le=3_600)] = 30
    """How long a request may take, from connecting to the end of the response."""
    ca_file: str | None = None
    """CA certificates to trust instead of the system's."""
    proxy_url: str | None = None
    """The `http://` or `https://` URL of a proxy, with `user:password@` if it needs a login."""

    def __post_init__(self) -> None:
        if self.key_format != "plain" and not self.envelope:
            raise ValueError("key_format: keys are sent only with envelope = true")
        if self.proxy_url:
            _check_proxy(self.proxy_url)
        names = ["authorization"] if _parsed(self.url).userinfo else []
        for name, value in (*self.headers.items(), *self.secret_headers.items()):
            _check_header(name, value)
            if name.lower() in names:
                raise ValueError(f"the header {name} is given twice, in 'headers', 'secret_headers' or 'url'")
            if name in self.headers and name.lower() in _CREDENTIAL_HEADERS:
                raise ValueError(f"headers: {name} holds a secret, so move it to 'secret_headers'")
            names.append(name.lower())


def _parsed(text: str) -> httpx2.URL:
    """Parse a URL. The error does not quote it, because any part of it may be a secret."""
    problem = "url: must be http://HOST[:PORT]/PATH or https://HOST[:PORT]/PATH, with %23 in place of any #"
    try:
        url = httpx2.URL(text)
        has_address = url.host and (url.port is None or 0 < url.port < 2**16)
    except (httpx2.InvalidURL, ValueError):
        raise ValueError(problem) from None
    if url.scheme not in ("http", "https") or not has_address or "#" in text:
        raise ValueError(problem)
    return url


def _check_proxy(text: str) -> None:
    with suppress(ValueError):
        if _parsed(text).raw_path == b"/":
            return
    raise ValueError("proxy_url: must be http://HOST[:PORT] or https://HOST[:PORT], without a path")


def _check_header(name: str, value: str) -> None:
    if not re.fullmatch(r"[\w!#$%&'*+.^`|~-]+", name, re.ASCII):
        raise ValueError(f"{name!r} is not a valid name for a header")
    if name.lower() in _OWN_HEADERS:
        raise ValueError(f"the sink sets the header {name} itself; remove it from the settings")
    if name.lower() == "proxy-authorization":  # With https it would pass the proxy, and reach the receiver.
        raise ValueError(f"the header {name} is not sent; write user:password@ into 'proxy_url' instead")
    if not (value.isascii() and value.isprintable()) or value != value.strip():
        raise ValueError(f"the header {name} must be one line of ASCII text, without spaces at its ends")
