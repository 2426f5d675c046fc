"""Parses and validates a link file: the TOML file that says which topics and groups a mirror link copies, and
between which two clusters.
"""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, field, replace
from datetime import datetime
from difflib import get_close_matches
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Any, Final

from streamkeep._cluster.client import Client, parse_bootstrap
from streamkeep._program.references import resolve_references
from streamkeep.security import CREDENTIAL_OPTIONS, TLS_OPTIONS, ClientSecurity
from streamkeep_common.limits import MAX_GROUP_NAME
from streamkeep_common.records import Codec
from streamkeep_common.settings.toml_file import read_toml
from streamkeep_common.settings.topic import LOCAL_SETTINGS
from streamkeep_common.topics import DIVERGED_SUFFIX, LINK_PREFIX, SCHEMAS_TOPIC

STATE_PREFIX: Final = LINK_PREFIX
"""The prefix that, followed by a link's name, names the link's state topic, consumer group and transactional
id.
"""

DRILL_PREFIX: Final = "__drill."
"""The prefix of the temporary topics and groups of a failover drill. Wildcards in a link file do not match
them.
"""

KAFKA_SCHEME: Final = "kafka://"

SOURCE_CODEC: Final = "source"
"""The value of `compression` with which copied batches get the codec that they have in the source."""

_NAME = re.compile(r"[a-zA-Z0-9][a-zA-Z0-9_-]{0,99}")
_TOPIC_PATTERN = re.compile(r"[a-zA-Z0-9._*-]{1,249}")
MAX_PATTERNS = 1_000
_PATTERN_LISTS = ("topics", "exclude_topics", "groups", "exclude_groups")
_KEYS = (
    "name",
    "source",
    "destination",
    *_PATTERN_LISTS,
    "acls",
    "users",
    "compression",
    "start",
    "settings",
)
_CODECS = (*(each.name.lower() for each in Codec), SOURCE_CODEC)
_SECURITY_KEYS = ("tls", *TLS_OPTIONS, *CREDENTIAL_OPTIONS)


class LinkFileError(ValueError):
    """Raised when a link file or a mirror link's settings are invalid. The message names the setting."""


@dataclass(frozen=True, slots=True)
class Endpoint:
    """One cluster of a mirror link.

    `bootstrap` lists Streamkeep coordinators as "host:port,host:port", or Apache Kafka brokers as
    "kafka://host:port,host:port". `security` applies to Streamkeep, and `kafka` holds librdkafka properties
    such as "security.protocol". `context` is the name of the streamctl context that the values came from.
    """

    bootstrap: str
    security: ClientSecurity = field(default_factory=ClientSecurity, repr=False)
    kafka: Mapping[str, str] = field(default_factory=dict, repr=False)
    context: str = ""

    def __post_init__(self) -> None:
        if "@" in self.bootstrap:
            raise LinkFileError("an address cannot contain credentials")
        parse_bootstrap(self.bootstrap.removeprefix(KAFKA_SCHEME))

    def __str__(self) -> str:
        return self.context or self.bootstrap

    @property
    def is_kafka(self) -> bool:
        """Whether the cluster is reached through Kafka's protocol."""
        return self.bootstrap.startswith(KAFKA_SCHEME)

    def client(self, **options: Any) -> Client:
        """Return a new client of this Streamkeep cluster. `options` are passed to `Client`."""
        if self.is_kafka:
            raise LinkFileError(
                f"{self.bootstrap} is a Kafka cluster, but this operation needs a Streamkeep cluster"
            )
        return Client(self.bootstrap, tls=self.security.tls, credentials=self.security.credentials, **options)


FindContext = Callable[[str], tuple[str, Mapping[str, str]]]
"""A function that takes the name of a streamctl context (a saved cluster), and returns its bootstrap
addresses and its TLS and credential options.
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class LinkConfig:
    """The settings of a mirror link, which docs/reference/link-file.md describes.

    In the lists of topics and groups, `*` stands for any run of characters. Raises LinkFileError if a setting
    is invalid.
    """

    name: str
    source: Endpoint
    destination: Endpoint
    topics: tuple[str, ...]
    exclude_topics: tuple[str, ...] = ()
    groups: tuple[str, ...] = ("*",)
    exclude_groups: tuple[str, ...] = ()
    acls: bool = False
    users: bool = False
    compression: str = SOURCE_CODEC
    start: str | datetime = "earliest"
    settings: Mapping[str, str] = field(default_factory=dict, hash=False)

    def __post_init__(self) -> None:
        check_link_name(self.name)
        _check_start(self.start)
        _check_settings(self.settings)
        for key in _PATTERN_LISTS:
            _check_patterns(key, getattr(self, key))
        if not self.topics:
            raise LinkFileError('`topics` is empty: list the topics to copy, or use ["*"] for all')
        self._check_access()
        if self.destination.is_kafka:
            raise LinkFileError("a link cannot copy to Kafka: the destination must be a Streamkeep cluster")
        if self.compression not in _CODECS:
            raise LinkFileError(f"`compression` must be one of {', '.join(_CODECS)}")
        if self.compression not in (SOURCE_CODEC, "none") and not self.source.is_kafka:
            raise LinkFileError(
                "`compression` applies only to Kafka sources: batches from a Streamkeep source keep their "
                "compression, so remove the setting"
            )

    def _check_access(self) -> None:
        for key, command in (("acls", "acl add"), ("users", "user create")):
            if not isinstance(getattr(self, key), bool):
                raise LinkFileError(f"`{key}` must be true or false")
            if getattr(self, key) and self.source.is_kafka:
                raise LinkFileError(
                    f"`{key}` cannot be copied from Kafka: add them with `streamctl {command}`"
                )

    @classmethod
    def load(cls, path: str | os.PathLike[str], find_context: FindContext | None = None) -> LinkConfig:
        """Read a link file and resolve its ${env:NAME} and ${file:PATH} references. Raises LinkFileError.

        Without `find_context`, the file must give addresses rather than the names of streamctl contexts.
        """
        try:
            return _config_of(read_toml(Path(path)), find_context)
        except OSError as error:
            raise LinkFileError(f"cannot read {path}: {error.strerror or error}") from None
        except ValueError as error:
            raise LinkFileError(f"{path}: {error}") from None

    def reversed(self) -> LinkConfig:
        """Return this mirroring configuration with the source and destination clusters exchanged.

        `start` does not carry over, because the way back must have everything that was written meanwhile.
        Nor do `settings`, which belong to the destination.
        """
        return replace(self, source=self.destination, destination=self.source, start="earliest", settings={})

    @property
    def named_topics(self) -> set[str]:
        """The topics that the link selects by their full names, and which should therefore exist."""
        return {each for each in self.topics if "*" not in each and self.selects_topic(each)}

    def selects_topic(self, topic: str) -> bool:
        """Return whether the link copies this topic. The state topics of links, and the `.diverged` topics
        that keep truncated records, are never copied. The schema registry's topic is, unless it is excluded.
        """
        is_local = topic.startswith(STATE_PREFIX) or topic.endswith(DIVERGED_SUFFIX)
        is_included = topic == SCHEMAS_TOPIC or _matches(topic, self.topics)
        return not is_local and is_included and not _matches(topic, self.exclude_topics)

    def is_optional(self, topic: str) -> bool:
        """Return whether the link selects this topic only by default. It must copy it all the same."""
        return self.selects_topic(topic) and not _matches(topic, self.topics)

    def selects_group(self, group: str) -> bool:
        """Return whether this group's offsets are copied. Mirror links' own internal groups never are."""
        is_local = group.startswith(STATE_PREFIX)
        return not is_local and _matches(group, self.groups) and not _matches(group, self.exclude_groups)


def is_link_name(name: object) -> bool:
    """Return whether `name` is valid for a mirror link (the job that copies topics between clusters)."""
    return isinstance(name, str) and _NAME.fullmatch(name) is not None


def check_link_name(name: object) -> None:
    """Raise LinkFileError unless `name` is a valid name for a link."""
    if not is_link_name(name):
        raise LinkFileError(
            f"a link's name must be 1 to 100 letters, digits, '-' or '_', and start with a letter or digit, "
            f"not {name!r:.120}"
        )


def _matches(name: str, patterns: Collection[str]) -> bool:
    """Return whether any of the patterns matches the whole name. `*` is the only wildcard, and it never
    matches the temporary topics and groups of a drill.
    """
    if name.startswith(DRILL_PREFIX):
        return name in patterns
    return any(fnmatchcase(name, each.replace("[", "[[]").replace("?", "[?]")) for each in patterns)


def _check_start(start: object) -> None:
    if isinstance(start, datetime) and start.utcoffset() is not None:
        if start.timestamp() < 0:
            raise LinkFileError("`start` must not be before 1970")
    elif start not in ("earliest", "latest"):
        raise LinkFileError(
            '`start` must be "earliest", "latest", or a time with its zone and without quotes, such as '
            "2026-03-01T12:00:00Z"
        )


def _check_settings(settings: object) -> None:
    if not isinstance(settings, Mapping) or not all(isinstance(each, str) for each in settings.values()):
        raise LinkFileError('`settings` must be a table of topic settings in quotes, such as { tier = "on" }')
    for name in sorted(settings.keys() - LOCAL_SETTINGS):
        raise LinkFileError(
            f"`settings` cannot have {name!r:.120}: a mirror has its source's settings, except for "
            f"{', '.join(sorted(LOCAL_SETTINGS))}"
        )


def _check_patterns(key: str, patterns: object) -> None:
    if not isinstance(patterns, tuple | list) or not all(isinstance(each, str) for each in patterns):
        raise LinkFileError(f'`{key}` must be a list of names or patterns, such as ["orders", "shop.*"]')
    if len(patterns) > MAX_PATTERNS:
        raise LinkFileError(f"`{key}` has {len(patterns)} entries, and the limit is {MAX_PATTERNS}")
    for each in patterns:
        if each == ".*":
            raise LinkFileError(f'`{key}` does not take regular expressions: use "*" to match every name')
        is_name = 0 < len(each) <= MAX_GROUP_NAME and each.isprintable()
        if not is_name or (key.endswith("topics") and not _TOPIC_PATTERN.fullmatch(each)):
            raise LinkFileError(f"{each!r:.120} in `{key}` is not a valid name; the only wildcard is `*`")


def _config_of(data: dict[str, Any], find_context: FindContext | None) -> LinkConfig:
    _check_keys(data, _KEYS, "")
    for key in ("name", "source", "destination", "topics"):
        if key not in data:
            raise LinkFileError(f"`{key}` is missing")
    settings = {key: tuple(value) if isinstance(value, list) else value for key, value in data.items()}
    for side in ("source", "destination"):
        try:
            settings[side] = _endpoint_of(data[side], find_context)
        except (ValueError, OSError) as error:
            raise LinkFileError(f"`{side}`: {error}") from None
    return LinkConfig(**settings)  # type: ignore[arg-type]  # LinkConfig checks the types


def _check_keys(table: Mapping[str, object], known: Collection[str], fallback: str) -> None:
    for key in table:
        if key not in known:
            near = get_close_matches(key, known, n=1)
            hint = f"did you mean `{near[0]}`?" if near else f"the settings are {', '.join(known)}"
            raise LinkFileError(f"`{key}` is not a setting; {fallback if key in _KEYS else hint}")


def _endpoint_of(given: object, find_context: FindContext | None) -> Endpoint:
    """Parse a link file's `source` or `destination`: the name of a cluster saved in streamctl, a host:port
    address, or a TOML table of connection settings.
    """
    if isinstance(given, str):
        given = {"bootstrap" if ":" in resolve_references(given) else "context": given}
    if not isinstance(given, dict):
        raise LinkFileError(
            "expected the name of a context (a cluster saved in streamctl), a host:port address, or a "
            "TOML table of connection settings"
        )
    _check_keys(given, ("context", "bootstrap", *_SECURITY_KEYS, "kafka"), "move it above the first table")
    options = {key: _text(key, value) for key, value in given.items() if key != "kafka"}
    if ("context" in options) == ("bootstrap" in options):
        raise LinkFileError("give either `context` or `bootstrap`")
    context, bootstrap = options.pop("context", ""), options.pop("bootstrap", "")
    if "context" in given:
        bootstrap, options = _with_context(context, options, find_context)
    if bootstrap.startswith(KAFKA_SCHEME):
        if options:
            raise LinkFileError(
                f"`{next(iter(options))}` does not apply to Kafka clusters: put Kafka client properties in "
                "this cluster's `kafka` table instead"
            )
        return Endpoint(bootstrap, kafka=_kafka_properties(given.get("kafka", {})))
    if "kafka" in given:
        raise LinkFileError(
            f"a `kafka` table is only for Kafka clusters, so `bootstrap` needs an address that starts with "
            f"{KAFKA_SCHEME}"
        )
    if options.get("tls", "true") != "true":
        raise LinkFileError("`tls` must be true, or left out")
    return Endpoint(bootstrap, ClientSecurity.from_options(options), context=context)


def _with_context(
    context: str, options: dict[str, str], find_context: FindContext | None
) -> tuple[str, dict[str, str]]:
    """Look up `context`, the name of a cluster saved in streamctl, and return the cluster's bootstrap
    addresses and security options. `options`, from the link file, override the saved options.
    """
    if find_context is None:
        raise LinkFileError(
            f"'{context}' is not host:port, and only streamctl can look up contexts (saved cluster names); "
            "give the cluster's address instead"
        )
    bootstrap, stored = find_context(context)
    replaced: Collection[str] = ()
    if options.keys() & {"user", "token", "token_file"}:
        replaced = CREDENTIAL_OPTIONS
    elif options.keys() & {"password", "password_file"}:
        replaced = ("password", "password_file")
    return bootstrap, {key: value for key, value in stored.items() if key not in replaced} | options


def _kafka_properties(table: object, prefix: str = "") -> dict[str, str]:
    """Return the librdkafka properties in a link file's `kafka` table, by name. Nested tables are flattened,
    because TOML reads an unquoted name such as security.protocol as a nested table.
    """
    if not isinstance(table, dict):
        raise LinkFileError("`kafka` must be a table of librdkafka properties")
    properties: dict[str, str] = {}
    for key, value in table.items():
        if isinstance(value, dict):
            properties |= _kafka_properties(value, f"{prefix}{key}.")
        else:
            properties[prefix + key] = _text(prefix + key, str(value) if type(value) is int else value)
    return properties


def _text(key: str, value: object) -> str:
    if isinstance(value, bool):
        return str(value).lower()
    if not isinstance(value, str):
        raise LinkFileError(f"`{key}` must be a string")
    return resolve_references(value)
