"""The PEM files that one side of a TLS connection uses."""

from __future__ import annotations

import os
import re
from dataclasses import dataclass

HOST_NAME = re.compile(r"[A-Za-z0-9_-]{1,63}(\.[A-Za-z0-9_-]{1,63})*")


@dataclass(frozen=True, slots=True, kw_only=True)
class Tls:
    """Connect with TLS 1.2 or later, and verify that each server's certificate matches its advertised host.

    `ca_file` contains the authorities to trust (default: the system's). `certificate_file` and `key_file` are
    the client's own certificate and key, if it has them. All are PEM files, and may be replaced while the
    program runs. `server_name` is verified instead of the host, for servers whose addresses change, such as
    Kubernetes pods.
    """

    ca_file: str | os.PathLike[str] | None = None
    certificate_file: str | os.PathLike[str] | None = None
    key_file: str | os.PathLike[str] | None = None
    server_name: str | None = None

    def __post_init__(self) -> None:
        if bool(self.certificate_file) != bool(self.key_file):
            raise ValueError("a certificate file and its key file must be given together")
        if self.server_name and not HOST_NAME.fullmatch(self.server_name):
            raise ValueError(f"the server name {self.server_name[:80]!r} is not a host name")


@dataclass(frozen=True, slots=True)
class Purpose:
    """Whether a certificate is used by a server, by a client, or both.

    For a server, `host` is the name that clients connect to, if known.
    """

    # Only brokers and coordinators are both. They verify each other's certificates with the CA file.
    is_server: bool = False
    is_client: bool = True
    host: str | None = None
    protocol: str = "h2"
    """The application protocol, by its name in ALPN. gRPC's is "h2"."""
