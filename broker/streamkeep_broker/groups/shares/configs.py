"""Validates and parses group configs, which all concern share groups. This module performs no I/O."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

from streamkeep_common.errors import InvalidSettingError, InvalidTopicNameError, UnknownSettingError
from streamkeep_common.settings import BROKER_SETTINGS, BrokerSettings
from streamkeep_common.settings.table import Setting
from streamkeep_common.settings.types import Choice, SettingType
from streamkeep_common.share_groups import COPY_RECORD, DEAD_LETTER_TOPIC
from streamkeep_common.topics import INTERNAL_PREFIX, check_topic_name
from streamkeep_proto.v1.groups_pb2 import AlterGroupConfigsRequest

OFFSET_RESET: Final = "share.auto.offset.reset"
LOCK_DURATION: Final = "share.record.lock.duration.ms"
DELIVERY_LIMIT: Final = "share.delivery.count.limit"
RENEWAL: Final = "share.renew.acknowledge.enable"
SESSION_TIMEOUT: Final = "share.session.timeout.ms"
HEARTBEAT_INTERVAL: Final = "share.heartbeat.interval.ms"
ISOLATION: Final = "share.isolation.level"

BOOLEANS: Final = (RENEWAL, COPY_RECORD)
BROKER_DEFAULTS: Final = {
    LOCK_DURATION: "kafka_share_record_lock_ms",
    DELIVERY_LIMIT: "kafka_share_delivery_limit",
    SESSION_TIMEOUT: "kafka_share_session_timeout_ms",
    HEARTBEAT_INTERVAL: "kafka_share_heartbeat_interval_ms",
}
"""The broker setting that supplies the default and the range of each numeric config."""

_BY_DURATION: Final = re.compile(
    r"by_duration:(?i:P(?=.)(?:(\d{1,9})D)?(?:T(?=.)(?:(\d{1,9})H)?(?:(\d{1,12})M)?(?:(\d{1,12}(?:\.\d{1,9})?)S)?)?)",
    re.ASCII,
)


def reset_duration_ms(strategy: str) -> int | None:
    """Return the duration in a strategy such as `by_duration:PT1H`, or None for any other text."""
    if (match := _BY_DURATION.fullmatch(strategy)) is None:
        return None
    days, hours, minutes, seconds = map(float, match.groups("0"))
    return round((((days * 24 + hours) * 60 + minutes) * 60 + seconds) * 1_000)


class _OffsetReset:
    description = "`latest`, `earliest`, or `by_duration:` and an ISO 8601 duration such as PT1H"

    def parse(self, text: str) -> str:
        if text not in ("latest", "earliest") and reset_duration_ms(text) is None:
            raise ValueError(f"expected {self.description}")
        return text

    def format(self, value: str) -> str:
        return value


class _DeadLetterTopic:
    description = f"nothing, or a topic name that does not begin with `{INTERNAL_PREFIX}`"

    def parse(self, text: str) -> str:
        if text.startswith(INTERNAL_PREFIX):
            raise ValueError(f"expected {self.description}")
        try:
            if text:
                check_topic_name(text)
        except InvalidTopicNameError as error:
            raise ValueError(error.message) from None
        return text

    def format(self, value: str) -> str:
        return value


_ROWS: Final[list[tuple[str, SettingType, str | None, str]]] = [
    (OFFSET_RESET, _OffsetReset(), "earliest", "Where the group starts in a topic that is new to it."),
    (RENEWAL, Choice(("true", "false")), "true", "Whether consumers may renew their locks."),
    (ISOLATION, Choice(("read_committed",)), "read_committed", "Only committed records are delivered."),
    (DEAD_LETTER_TOPIC, _DeadLetterTopic(), "", "The topic for rejected and exhausted records."),
    (
        COPY_RECORD,
        Choice(("true", "false")),
        "false",
        "Whether a dead letter has its record's key and value.",
    ),
    *(
        (name, BROKER_SETTINGS[ours].type, BROKER_SETTINGS[ours].default, f"Overrides the brokers' {ours}.")
        for name, ours in BROKER_DEFAULTS.items()
    ),
]
GROUP_CONFIGS: Final = {row[0]: Setting("group", *row) for row in _ROWS}


@dataclass(frozen=True, slots=True, kw_only=True)
class ShareConfig:
    """The configs that are in effect for a share group."""

    offset_reset: str
    lock_ms: int
    delivery_limit: int
    allows_renewal: bool
    session_timeout_ms: int
    heartbeat_interval_ms: int
    has_dead_letters: bool = False

    @classmethod
    def of(cls, configs: Mapping[str, str], settings: BrokerSettings) -> ShareConfig:
        """Apply a group's stored configs to the broker's defaults."""
        values = {**default_configs(settings), **configs}
        timeout_ms = int(values[SESSION_TIMEOUT])
        return cls(
            offset_reset=values[OFFSET_RESET],
            lock_ms=int(values[LOCK_DURATION]),
            delivery_limit=int(values[DELIVERY_LIMIT]),
            allows_renewal=values[RENEWAL] == "true",
            session_timeout_ms=timeout_ms,
            heartbeat_interval_ms=min(int(values[HEARTBEAT_INTERVAL]), timeout_ms // 3),
            has_dead_letters=bool(values[DEAD_LETTER_TOPIC]),
        )


def default_configs(settings: BrokerSettings) -> dict[str, str]:
    return {
        name: str(getattr(settings, BROKER_DEFAULTS[name]) if name in BROKER_DEFAULTS else config.default)
        for name, config in GROUP_CONFIGS.items()
    }


def altered_configs(current: Mapping[str, str], request: AlterGroupConfigsRequest) -> dict[str, str]:
    """Return a group's configs after a change. Raises UnknownSettingError or InvalidSettingError."""
    reset = {_find(name).name for name in request.reset}
    if both := reset.intersection(request.configs):
        raise InvalidSettingError(f"{min(both)} cannot be both set and reset")
    kept = {} if request.replaces else {name: text for name, text in current.items() if name not in reset}
    return kept | {name: _canonical(name, text.strip()) for name, text in request.configs.items()}


def _canonical(name: str, text: str) -> str:
    if (name, text) == (ISOLATION, "read_uncommitted"):
        raise InvalidSettingError(f"{name} cannot be {text}: share groups deliver only committed records")
    return _find(name).canonical(text.lower() if name in BOOLEANS else text)


def _find(name: str) -> Setting:
    if name == "share.partition.max.record.locks":
        raise UnknownSettingError(f"{name} is not supported, because a partition has no window of locks")
    if name not in GROUP_CONFIGS:
        raise UnknownSettingError(
            f"the group config {name[:80]!r} is not supported; these are: {', '.join(sorted(GROUP_CONFIGS))}"
        )
    return GROUP_CONFIGS[name]
