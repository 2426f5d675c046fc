"""Finds principals that no caller can have under a server's settings. This module performs no I/O.

These are only warnings, because other servers and listeners may have other settings.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator

from streamkeep_common.authorization.terms import GROUP_PREFIX
from streamkeep_common.settings.security import SecuritySettings

_SUBJECT = re.compile(r"User:(?i:CN|OU|O|C|L|ST|DC|UID|EMAILADDRESS|SERIALNUMBER|[0-9]+(\.[0-9]+)+)=")
_HEXADECIMAL = re.compile(r"=#[0-9a-fA-F]{4}")


def unmatched_principals(principals: Iterable[str], settings: SecuritySettings) -> Iterator[str]:
    """Yield a warning for each principal that seems to match nobody."""
    prefixes = tuple(
        GROUP_PREFIX + each.principal_prefix for each in settings.all_issuers if each.groups_claim
    )
    for principal in sorted(set(principals)):
        if reason := _as_group(principal, prefixes) or _as_subject(principal, settings.certificate_principal):
            yield f"{principal!r} may match nobody: {reason}"


def _as_group(principal: str, prefixes: tuple[str, ...]) -> str:
    if not principal.startswith(GROUP_PREFIX) or principal.startswith(prefixes):
        return ""
    if not prefixes:
        return "callers have no groups until the servers run with oidc_groups_claim"
    return f"the groups of tokens start with {' or '.join(map(repr, prefixes))}"


def _as_subject(principal: str, rule: str) -> str:
    if not _SUBJECT.match(principal):
        return ""
    if not rule.startswith("subject"):
        return f"it is a certificate's whole subject, but certificate_principal is {rule!r}, not 'subject'"
    if _HEXADECIMAL.search(principal):
        return "the values that Java writes in hexadecimal are text here, as `streamctl whoami` shows"
    return ""
