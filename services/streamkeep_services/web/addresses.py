"""Parses and classifies the addresses of an HTTP server and its callers. Performs no I/O."""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Sequence
from functools import cache

_network = cache(ipaddress.ip_network)


def parse_listen(text: str, example_port: int) -> tuple[str, int]:
    """Parse HOST:PORT, with an IPv6 address in brackets. Raises ValueError."""
    found = re.fullmatch(r"(?:\[([0-9A-Fa-f:.]+)\]|([A-Za-z0-9._-]+)):([0-9]{1,5})", text)
    if found is None or int(found[3]) > 65_535:
        raise ValueError(f"'{text}' is not HOST:PORT, such as 127.0.0.1:{example_port}")
    return found[1] or found[2], int(found[3])


def is_loopback(host: str) -> bool:
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"


def host_name(address: str) -> str:
    """Return HOST of HOST or HOST:PORT, as in a Host header, without the brackets of an IPv6 address."""
    return (address[1:].partition("]")[0] if address.startswith("[") else address.partition(":")[0]).lower()


def forwarded_address(peer: str, forwarded_for: str, proxies: Sequence[str]) -> str:
    """Return the nearest address that is not one of the trusted `proxies`.

    Each proxy appends its own peer to X-Forwarded-For, so whatever precedes that address may be forged. If a
    proxy names no valid address, the request counts as its own.
    """
    if (address := _parsed(peer)) is None:
        return peer
    for hop in reversed(forwarded_for.split(",")):
        if not is_among(str(address), proxies):
            break
        if (earlier := _parsed(hop.strip()) or _parsed(host_name(hop.strip()))) is None:
            break
        address = earlier
    return str(address)


def is_among(peer: str, networks: Sequence[str]) -> bool:
    address = _parsed(peer)
    return address is not None and any(address in _network(each) for each in networks)


def _parsed(text: str) -> ipaddress.IPv4Address | ipaddress.IPv6Address | None:
    try:
        address = ipaddress.ip_address(text.partition("%")[0])
    except ValueError:
        return None
    return (address.ipv4_mapped or address) if isinstance(address, ipaddress.IPv6Address) else address
