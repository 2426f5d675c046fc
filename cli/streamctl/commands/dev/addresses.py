"""Checks the addresses that `dev` is asked to use, and says which of the user's variables it overrides."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from ipaddress import ip_address

from streamkeep_local.cluster_file import ProcessRecord
from streamkeep_local.plan import LOOPBACK, ROLES, Hosts

_NAME = re.compile(r"[A-Za-z0-9_]([A-Za-z0-9._-]{0,251}[A-Za-z0-9])?")
_OPTIONS = {
    "LISTEN": "--listen and --port-base",
    "DATA_DIR": "--data-dir",
    "DATA_DIRS": "--data-dir",
    "LISTENERS_KAFKA_LISTEN": "--listen and --kafka-port",
    "LISTENERS_KAFKA_ADVERTISED": "--advertise and --kafka-port",
}
"""The options of `dev` that replace a server's variable, by the variable's name without its prefix."""


def parse_host(text: str) -> str:
    """Return a host as it is written before `:PORT`. Raises ValueError."""
    try:
        address = ip_address(text.removeprefix("[").removesuffix("]"))
    except ValueError:
        if not _NAME.fullmatch(text) or text.replace(".", "").isdecimal():
            raise ValueError(f"'{text}' is not a host name or an IP address without a port") from None
        return text
    return f"[{address}]" if address.version == 6 else str(address)


def is_wildcard(host: str) -> bool:
    return host in ("0.0.0.0", "[::]")  # noqa: S104 (only compared)


def is_loopback(host: str) -> bool:
    try:
        return ip_address(host.strip("[]")).is_loopback
    except ValueError:
        return host == "localhost"


def chosen_hosts(listen: str | None, advertise: str | None, *, is_secured: bool) -> Hosts:
    """Return the hosts for the options --listen and --advertise. Raises ValueError."""
    listening = LOOPBACK if listen is None else parse_host(listen)
    advertised = local_host(listening) if advertise is None else parse_host(advertise)
    if is_wildcard(advertised):
        raise ValueError(f"clients cannot connect to {advertised}: give --advertise this machine's name")
    if is_secured and advertised not in (LOOPBACK, "localhost"):
        raise ValueError(
            f"a secured development cluster has certificates only for localhost, not for {advertised}"
        )
    return Hosts(listening, advertised)


def local_host(listening: str) -> str:
    """Return the host at which this machine reaches a server that listens on `listening`."""
    if is_wildcard(listening):
        return "[::1]" if ":" in listening else LOOPBACK
    return listening


def overridden_variables(records: Sequence[ProcessRecord], environment: Mapping[str, str]) -> Iterator[str]:
    """Yield a warning for each variable that a server ignores, because `dev` gives it another value."""
    for variable, value in sorted(environment.items()):
        for role in ROLES:
            name = variable.removeprefix(f"STREAMKEEP_{role.upper()}_")
            flags = (each for record in records if record.role == role for each in _flags(record))
            if name != variable and any(
                name in (flag, f"{flag}_FILE") and given != value for flag, given in flags
            ):
                instead = f": use {_OPTIONS[name]}" if name in _OPTIONS else ""
                yield f"Warning: {variable} is ignored, because `dev` chooses that setting{instead}."


def _flags(record: ProcessRecord) -> Iterator[tuple[str, str]]:
    """Yield a server's options with their values, named like the end of a variable. The last value wins."""
    for word in record.arguments:
        if word.startswith("--"):
            yield re.sub(r"[.-]", "_", word[2:]).upper(), record.flag(word[2:]) or ""
