"""The registry's options, and the checks that refuse insecure combinations of them. Performs no I/O."""

from __future__ import annotations

from dataclasses import dataclass

from streamkeep.security import Tls
from streamkeep_services.web.addresses import is_loopback
from streamkeep_services.web.options import FrontOptions

DEFAULT_PORT = 8081


@dataclass(frozen=True, slots=True)
class Login:
    """How the registry reaches the cluster with a caller's credentials."""

    bootstrap: str
    tls: Tls


@dataclass(frozen=True, slots=True)
class RegistryOptions(FrontOptions):
    """How a registry listens, and who may use it. Raises ValueError for a combination that is not safe.

    With `login`, callers give the cluster's credentials and its ACLs apply. `insecure` lets anyone who can
    reach the address do anything. Port 0 picks a free port.
    """

    host: str = "127.0.0.1"
    port: int = DEFAULT_PORT
    login: Login | None = None
    insecure: bool = False

    def __post_init__(self) -> None:
        FrontOptions.__post_init__(self)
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
