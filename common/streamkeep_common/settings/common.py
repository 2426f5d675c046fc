"""The settings that brokers and coordinators have in common."""

from __future__ import annotations

from streamkeep_common.settings.types import Address, Choice, Integer, SettingType

Entry = tuple[str, SettingType, str | None, str]

MAX_PROCESS_ID = 2**31 - 1

METRICS_LISTEN: Entry = (
    "metrics_listen",
    Address(lowest_port=0, optional=True),
    "127.0.0.1:0",
    "The address that serves Prometheus metrics. Port 0 picks a free port, which the ready line reports. "
    "If empty, metrics are not served.",
)
ADVERTISED: Entry = (
    "advertised",
    Address(optional=True),
    "",
    "The address that clients and other servers use to reach this server. If empty, the `listen` address "
    "is used.",
)
LOG_LEVEL: Entry = (
    "log_level",
    Choice(("debug", "info", "warning", "error")),
    "info",
    "The minimum severity of the messages that are logged.",
)
LOG_FORMAT: Entry = (
    "log_format",
    Choice(("json", "console")),
    "json",
    "The format of the log on standard error: `json` for machines, `console` for people.",
)


def process_id(doc: str) -> Entry:
    """Return the definition of a broker's or coordinator's `id` setting, with `doc` as its description."""
    return ("id", Integer(1, MAX_PROCESS_ID), None, doc)
