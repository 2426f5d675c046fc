"""The registry's options, and the checks that refuse insecure combinations of them. Performs no I/O."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

from streamkeep.security import Tls
from streamkeep.web.addresses import is_loopback

DEFAULT_PORT = 8081


@dataclass(frozen=True, slots=True)
class Login:
    """How the registry reaches the cluster with a caller's credentials."""

    bootstrap: str
    tls: Tls


@dataclass(frozen=True, slots=True)
class RegistryOptions:
    """How a registry listens, and who may use it. Raises ValueError for a combination that is not safe.

    With `login`, callers give the cluster's credentials and its ACLs apply. `insecure` lets anyone who can
    reach the address do anything. Port 0 picks a free port.
    """

    host: str = "127.0.0.1"
    port: int = DEFAULT_PORT
    https_certificate_file: Path | None = None
    https_key_file: Path | None = None
    login: Login | None = None
    insecure: bool = False

    def __post_init__(self) -> None:
        if bool(self.https_certificate_file) != bool(self.https_key_file):
            raise ValueError("--https-certificate-file and --https-key-file must be given together")
        if self.login and self.insecure:
            raise ValueError("give either --login or --insecure, not both")
        if is_loopback(self.host) or self.insecure:
            return
        if not self.login:
            raise ValueError(
                f"{self.host} is not a loopback address, so the registry needs --login, or --insecure to let "
                "anyone read and change schemas"
            )
        if not self.https_certificate_file:
            raise ValueError(f"--login on {self.host} needs --https-certificate-file, to protect passwords")
