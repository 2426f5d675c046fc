"""Lists Kafka's topic configs that have no effect in Streamkeep, and validates them as Kafka does.

They are stored and described, because provisioning tools set them and expect to read them back. Only the
lists of throttled replicas and the fallback in `timestamp_limits.py` are used. Another config that guards
something accepts only the value that asks for nothing. The limits on unflushed records are met by
durability=fsync, and otherwise refused.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Final, NamedTuple

from streamkeep_common.errors import InvalidSettingError
from streamkeep_common.limits import MAX_RECORDS_BYTES
from streamkeep_common.settings.kafka_names import MAX_LONG, ConfigType, parse_integer

_MAX_INT: Final = 2**31 - 1


class IgnoredConfig(NamedTuple):
    """A config's type, whether it accepts a value, and what it expects, for error messages."""

    type: ConfigType
    accepts: Callable[[str], object]
    expected: str


def _number(kind: ConfigType, lowest: int, highest: int | None = None) -> IgnoredConfig:
    limit = highest or (_MAX_INT if kind is ConfigType.INT else MAX_LONG)
    return IgnoredConfig(
        kind,
        lambda text: (number := parse_integer(text, kind)) is not None and lowest <= number <= limit,
        f"an integer from {lowest} to {limit}",
    )


def _matching(kind: ConfigType, pattern: str, expected: str) -> IgnoredConfig:
    return IgnoredConfig(kind, re.compile(pattern).fullmatch, expected)


_BOOLEAN: Final = _matching(ConfigType.BOOLEAN, "(?i)true|false", "true or false")
_REPLICAS: Final = _matching(
    ConfigType.LIST, r"\*|([0-9]+:[0-9]+ *)?(, *([0-9]+:[0-9]+ *)?)*", "* or a list of partition:broker"
)

THROTTLE_RATE: Final = _number(ConfigType.LONG, 0)

IGNORED_CONFIGS: Final = {
    "compression.gzip.level": IgnoredConfig(
        ConfigType.INT,
        lambda text: parse_integer(text, ConfigType.INT) in (-1, *range(1, 10)),
        "1 to 9, or -1",
    ),
    "compression.lz4.level": _number(ConfigType.INT, 1, 17),
    "compression.type": _matching(
        ConfigType.STRING,
        "uncompressed|zstd|lz4|snappy|gzip|producer",
        "uncompressed, zstd, lz4, snappy, gzip or producer",
    ),
    "compression.zstd.level": _number(ConfigType.INT, -131_072, 22),
    "file.delete.delay.ms": _number(ConfigType.LONG, 0),
    "flush.messages": _number(ConfigType.LONG, 1),
    "flush.ms": _number(ConfigType.LONG, 0),
    "follower.replication.throttled.replicas": _REPLICAS,
    "internal.segment.bytes": _number(ConfigType.INT, -_MAX_INT - 1),
    "leader.replication.throttled.replicas": _REPLICAS,
    # A whole batch has that limit, so any higher one holds.
    "max.decompressed.message.bytes": _number(ConfigType.INT, MAX_RECORDS_BYTES),
    "message.downconversion.enable": _BOOLEAN,
    "message.format.version": _matching(
        ConfigType.STRING, r"[0-9]+(\.[0-9]+){1,3}(-IV[0-9]+)?", "a Kafka version such as 3.0-IV1"
    ),
    "message.timestamp.difference.max.ms": _number(ConfigType.LONG, 0),
    "preallocate": _BOOLEAN,
    "remote.copy.lag.bytes": _number(ConfigType.LONG, -1),
    "remote.copy.lag.ms": _number(ConfigType.LONG, -1),
    "remote.log.copy.disable": _matching(
        ConfigType.BOOLEAN,
        "(?i)false",
        "false; remote.storage.enable=false stops uploads and keeps the records",
    ),
    "remote.log.delete.on.disable": _matching(
        ConfigType.BOOLEAN,
        "(?i)false",
        "false; uploaded records stay until retention or a deletion removes them",
    ),
    "segment.index.bytes": _number(ConfigType.INT, 4),
    "segment.jitter.ms": _number(ConfigType.LONG, 0),
}


def check_ignored(name: str, value: str) -> None:
    """Raise InvalidSettingError if Kafka would refuse this value, or if it must not be ignored."""
    config = IGNORED_CONFIGS[name]
    if not config.accepts(value):
        raise InvalidSettingError(
            f"Invalid value {value[:80]} for configuration {name}: expected {config.expected}"
        )
