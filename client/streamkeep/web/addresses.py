"""Parses and classifies the addresses that an HTTP server listens on. Performs no I/O."""

from __future__ import annotations

import ipaddress
import re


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
