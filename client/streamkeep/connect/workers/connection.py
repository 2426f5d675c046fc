"""The one place where workers and their children make clients."""

from __future__ import annotations

from dataclasses import dataclass

from streamkeep.client import Client


@dataclass(frozen=True)
class Connection:
    """How to reach the cluster. A child process gets it as JSON through a pipe."""

    bootstrap: str

    def client(self) -> Client:
        return Client(self.bootstrap)
