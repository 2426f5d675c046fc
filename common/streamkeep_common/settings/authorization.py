"""Settings of the authorizer and the audit log."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Literal

from streamkeep_common.settings.common import Entry
from streamkeep_common.settings.security import Principals, SecuritySettings
from streamkeep_common.settings.types import Choice, Text

AUTHORIZATION: tuple[Entry, ...] = (
    (
        "authorizer",
        Choice(("off", "acl")),
        "off",
        "`acl`: nothing is allowed without a rule. `off`: every caller that is let in may do everything. Set "
        "it alike on all servers.",
    ),
    ("super_users", Principals(), "", "The principals to which ACLs do not apply."),
    (
        "audit_log",
        Text(1_000),
        "",
        "The file to which administration and refusals are appended as JSON lines; empty = the server's log, "
        "if any security is configured.",
    ),
)


@dataclass(frozen=True, kw_only=True)
class AuthorizationSettings(SecuritySettings):
    """The values of AUTHORIZATION, with the settings that identify callers."""

    authorizer: Literal["off", "acl"] = "off"
    super_users: tuple[str, ...] = ()
    audit_log: str = ""
