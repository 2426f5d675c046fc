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
        "`acl` denies every operation that no rule allows. `off` lets every accepted client do everything. "
        "A server with a listener that requires logins does not start without this setting. Use the same "
        "value on all servers.",
    ),
    ("super_users", Principals(), "", "The principals to which ACLs do not apply."),
    (
        "audit_log",
        Text(1_000),
        "",
        "The file to which administrative operations and denied requests are appended as JSON lines. If "
        "empty, they go to the server's log, provided that any security is configured.",
    ),
    (
        "audit_offset_resets",
        Choice(("off", "on")),
        "off",
        "Whether a broker's audit log records the offsets that are set from outside a group.",
    ),
)


@dataclass(frozen=True, kw_only=True)
class AuthorizationSettings(SecuritySettings):
    """A server's parsed settings for ACLs and the audit log, together with its authentication settings."""

    authorizer: Literal["off", "acl"] = "off"
    super_users: tuple[str, ...] = ()
    audit_log: str = ""
    audit_offset_resets: Literal["off", "on"] = "off"
