"""Writes a web service's audit events, which have the servers' format and name the real caller."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import NamedTuple

from streamkeep_common.access.audit import MAX_TEXT, AuditLog
from streamkeep_common.access.audit_file import AuditFile
from streamkeep_common.seams import CallInfo, Clock
from streamkeep_common.seams.real.disk import RealDisk
from streamkeep_common.seams.real.workers import RealWorkers
from streamkeep_services.web.visitors import NOBODY, Identity


class Call(NamedTuple):
    """The caller's IP address, and the method and path or the RPC that it asks for."""

    address: str
    route: str


class Audit(AuditLog):
    """Writes to the file at `path`, or else to the log. Raises InvalidSettingError if it cannot be opened."""

    def __init__(self, service: str, clock: Clock, path: Path | None = None) -> None:
        super().__init__(service, clock, lambda _kind: None)
        if path is not None:
            self.file = AuditFile(path.absolute(), RealDisk(), RealWorkers())

    def turned_away(self, call: Call, user: str, reason: str) -> None:
        """Record that credentials were missing or refused. `user` is the name that the caller claimed."""
        self._refused("authentication", call, NOBODY, {"rule": reason} | ({"user": user} if user else {}))

    def denied(self, call: Call, identity: Identity | None, reason: str) -> None:
        self._refused("authorization", call, identity or NOBODY, {"rule": reason})

    def changed(
        self, call: Call, identity: Identity | None, request: Mapping[str, str], outcome: str
    ) -> None:
        """Record an attempted change. `outcome` is "ok", "unknown", or names the error."""
        who = identity or NOBODY
        fields = {
            "principal": who.principal,
            "mechanism": who.mechanism,
            "host": call.address,
            "client_id": "",
            "rpc": call.route[:MAX_TEXT],
            "allowed": True,
            "request": {name: value[:MAX_TEXT] for name, value in request.items()},
            "outcome": outcome,
        }
        self._write("administration", fields)

    def _refused(self, kind: str, call: Call, who: Identity, details: Mapping[str, str]) -> None:
        info = CallInfo(f"[{call.address}]:0", principal=who.principal, mechanism=who.mechanism)
        self.refusal(kind, info, "", {"rpc": call.route, **details})
