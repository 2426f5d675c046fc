"""The PEM files that one side of a TLS connection uses."""

from __future__ import annotations

import os
from dataclasses import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class Tls:
    """Connect with TLS 1.2 or later, and check that each server's certificate is for its advertised host.

    `ca_file` has the authorities to trust (default: the system's). `certificate_file` and `key_file` are the
    client's own certificate, if it has one. All are PEM files, and may be replaced while the program runs.
    """

    ca_file: str | os.PathLike[str] | None = None
    certificate_file: str | os.PathLike[str] | None = None
    key_file: str | os.PathLike[str] | None = None

    def __post_init__(self) -> None:
        if bool(self.certificate_file) != bool(self.key_file):
            raise ValueError("a certificate file and its key file must be given together")
