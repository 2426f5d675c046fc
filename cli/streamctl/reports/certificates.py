"""Finds the servers' certificates and CAs that are due for renewal. This module performs no I/O."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Mapping
from datetime import UTC, datetime
from typing import TYPE_CHECKING

from streamctl.reports import health_kinds as kinds
from streamctl.reports.problems import Problem
from streamctl.text import seconds_text
from streamkeep import StreamkeepError
from streamkeep_common.security.expiry import renewal_due_ms

if TYPE_CHECKING:
    from streamkeep.admin.settings import Settings

_CERTIFICATE_FILE, _CA_FILE = "tls_certificate_file", "tls_ca_file"


def expiry_problems(
    role: str, servers: Mapping[int, Settings | StreamkeepError], now_ms: float
) -> Iterator[Problem]:
    """Yield the findings of these brokers or coordinators. One that did not answer has another finding."""
    for number, settings in servers.items():
        if isinstance(settings, StreamkeepError):
            continue
        for suffix, kind in ((_CERTIFICATE_FILE, kinds.CERTIFICATE_EXPIRING), (_CA_FILE, kinds.CA_EXPIRING)):
            for end_ms, names in _due(settings, suffix, now_ms):
                yield kind[role].of(number, expiry=_expiry_text(end_ms, now_ms), settings=", ".join(names))


def _due(settings: Settings, suffix: str, now_ms: float) -> list[tuple[int, list[str]]]:
    """Return each time of expiry that is near, with its settings. Listeners often share their files."""
    names = defaultdict[int, list[str]](list)
    for name, each in settings.items():
        if name.endswith(suffix) and each.HasField("validity") and renewal_due_ms(each.validity) <= now_ms:
            names[each.validity.not_after_ms].append(name)
    return sorted(names.items())


def _expiry_text(end_ms: int, now_ms: float) -> str:
    distance = seconds_text(abs(end_ms - now_ms) / 1_000)
    time = f"{datetime.fromtimestamp(end_ms / 1_000, UTC):%Y-%m-%d %H:%M} UTC"
    return f"expires in {distance}, at {time}" if end_ms > now_ms else f"expired {distance} ago, at {time}"
