"""A connector's definition: the top level of its TOML file."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Annotated, Any, Literal

import msgspec
from msgspec import Meta

from streamkeep.connect.errors import Refused
from streamkeep.connect.settings.schema import build
from streamkeep.connect.settings.secrets import has_reference
from streamkeep_common.errors import InvalidTopicNameError
from streamkeep_common.limits import KIB, MAX_PARTITIONS_PER_TOPIC, MAX_REPLICATION_FACTOR, MAX_TOPIC_PATTERN
from streamkeep_common.settings.toml_file import TomlError, read_toml
from streamkeep_common.topics import check_topic_name, is_internal

MAX_DEFINITION_BYTES = 256 * KIB


@dataclass(frozen=True, kw_only=True)
class NewTopics:
    """The `[new_topics]` table, which configures the topics that the connector creates."""

    partitions: Annotated[int, Meta(ge=1, le=MAX_PARTITIONS_PER_TOPIC)] | None = None
    """The number of partitions. Default: what the connector asks for, usually 1."""
    replication_factor: Annotated[int, Meta(ge=1, le=MAX_REPLICATION_FACTOR)] | None = None
    """The replication factor. Default: the cluster's default."""
    settings: dict[str, str | int] = field(default_factory=dict)
    """Topic settings, added to those that the connector asks for."""


@dataclass(frozen=True, kw_only=True)
class Definition:
    """The settings that all connectors have. They go at the top of the TOML file, before any table."""

    name: str
    """The connector's name, of up to 100 letters, digits, `.`, `_` and `-`. It identifies the connector's
    stored offsets."""
    connector: str
    """The connector to run: the name of an installed one, or `module:Class`."""
    topics: tuple[str, ...] = ()
    """The topics that a sink reads."""
    topic_pattern: Annotated[str, Meta(max_length=MAX_TOPIC_PATTERN)] = ""
    """A sink also reads the topics whose whole name matches this regular expression."""
    processes: Annotated[int, Meta(ge=1, le=256)] = 1
    """The number of tasks among which the connector's input is divided."""
    process: Literal["own", "shared"] = "own"
    """Whether each task runs in its own process or shares the worker's process."""
    dead_letters: str = ""
    """The topic for rejected records. Without it, a rejected record stops the task."""
    transform: str | dict[str, Any] | tuple[str | dict[str, Any], ...] = ()
    """The transform to apply to each record: `module:function`, a built-in transform, or a list of these."""
    poll_interval_s: Annotated[float, Meta(gt=0, le=31 * 86_400)] = 1
    """How long a source waits before it polls again, after it has read all available input."""
    transaction_timeout_s: Annotated[float, Meta(ge=1, le=86_400)] = 60
    """How long a source's transaction may stay open."""
    session_timeout_s: Annotated[float, Meta(ge=1, le=1_800)] = 10
    """A sink task loses its partitions if it sends no heartbeat for this long, as when it blocks its event
    loop."""
    on_data_loss: Literal["refuse", "skip"] = "refuse"
    """Whether a sink fails (`refuse`) or continues (`skip`) if records expire before it has
    processed them.
    """
    on_missed_deletions: Literal["warn", "refuse"] = "warn"
    """Whether a sink posts a notice and continues (`warn`) or fails (`refuse`) if compaction may have removed
    tombstones before it has read them.
    """
    new_topics: NewTopics = field(default_factory=NewTopics)
    """The settings of the topics that the connector creates."""
    config: dict[str, Any] = field(default_factory=dict, repr=False)
    """The connector's own settings."""

    def __post_init__(self) -> None:
        if not re.fullmatch(r"[A-Za-z0-9][A-Za-z0-9._-]{0,99}", self.name):
            raise ValueError(
                "'name' must be a letter or digit, then up to 99 letters, digits, '.', '_' or '-'"
            )
        if has_reference([self.transform, self.topic_pattern, self.new_topics.settings]):
            raise ValueError("${env:...} and ${file:...} are resolved only in [config]")
        if self.dead_letters and (self.dead_letters in self.topics or is_internal(self.dead_letters)):
            raise ValueError("'dead_letters' must not be an internal topic or be listed in 'topics'")
        try:
            re.compile(self.topic_pattern)
            for topic in (*self.topics, *filter(None, [self.dead_letters])):
                check_topic_name(topic)
        except re.error as error:
            raise ValueError(f"setting 'topic_pattern': {error}") from None
        except InvalidTopicNameError as error:
            raise ValueError(error.message) from None

    @property
    def reads_topics(self) -> bool:
        return bool(self.topics or self.topic_pattern)

    @property
    def group(self) -> str:
        """Return the name of the sink's consumer group."""
        return f"connect.{self.name}"


def parse_definition(values: Mapping[str, object]) -> Definition:
    """Validate the values and return them as a Definition. They pass through JSON first, so that a connector
    gets the same values from a file as from the control topic."""
    encoded = msgspec.json.encode(values, enc_hook=str)
    if len(encoded) > MAX_DEFINITION_BYTES:
        raise Refused("a definition must not be larger than 256 KiB")
    return build(Definition, msgspec.json.decode(encoded))


def read_definition(path: Path) -> Definition:
    try:
        return parse_definition(read_toml(path, max_bytes=MAX_DEFINITION_BYTES))
    except (Refused, TomlError) as error:
        raise Refused(f"{path}: {error}") from None
