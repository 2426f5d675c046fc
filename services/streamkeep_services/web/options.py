"""The options that every web service has. Performs no I/O."""

from __future__ import annotations

from dataclasses import dataclass
from ipaddress import ip_network
from pathlib import Path

from streamkeep_services.web.addresses import forwarded_address


@dataclass(frozen=True, slots=True, kw_only=True)
class FrontOptions:
    """Raises ValueError for an invalid value or combination."""

    https_certificate_file: Path | None = None
    https_key_file: Path | None = None
    trusted_proxies: tuple[str, ...] = ()
    """The addresses and networks whose X-Forwarded-For header is believed."""
    audit_log: Path | None = None

    def __post_init__(self) -> None:
        if bool(self.https_certificate_file) != bool(self.https_key_file):
            raise ValueError("--https-certificate-file and --https-key-file must be given together")
        for each in self.trusted_proxies:
            try:
                ip_network(each)
            except ValueError:
                raise ValueError(
                    f"--trusted-proxy takes an IP address or a network such as 10.0.0.0/8, not '{each}'"
                ) from None

    def client_address(self, peer: str, forwarded_for: str) -> str:
        """Return the caller's IP address, given the connection's and all X-Forwarded-For values."""
        return forwarded_address(peer, forwarded_for, self.trusted_proxies)
