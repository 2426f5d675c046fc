"""The connection settings from which workers and their child processes create clients."""

from __future__ import annotations

from dataclasses import dataclass, field

from streamkeep._cluster.client import Client
from streamkeep.security import ClientSecurity


@dataclass(frozen=True)
class Connection:
    """How to reach the cluster. A child process gets it as JSON through a pipe."""

    bootstrap: str
    security: dict[str, str] = field(default_factory=dict, repr=False)
    """The TLS and login options, in the form that `ClientSecurity.options` returns."""

    def client(self) -> Client:
        security = ClientSecurity.from_options(self.security)
        return Client(self.bootstrap, tls=security.tls, credentials=security.credentials)
