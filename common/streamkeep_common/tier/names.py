"""The names of folders and objects in a bucket. A key is a folder, a slash and a name.

Every upload draws a new random token, so no name ever has two contents.
"""

from __future__ import annotations

import re
from random import Random
from typing import Final, NamedTuple

BACKUPS_FOLDER: Final = "backups"
NO_PARENT: Final = "0" * 16

_OBJECT: Final = re.compile(r"(?a)\d{20}-(\d{1,19})-[0-9a-f]{16}\.log")
_TOKEN: Final = re.compile(r"[0-9a-f]{16}")
_MANIFEST: Final = re.compile(r"(?a)(\d{1,19})-([0-9a-f]{16})-([0-9a-f]{16})-(\d{1,19})\.manifest")
_MARKER: Final = re.compile(r"[0-9a-f]{16}\.marker")
_TOPIC_FOLDER: Final = re.compile(r"(.+)-([0-9a-f]{32})")
_DELAY: Final = re.compile(r"(?a)(\d{1,15})-(\d{1,15})\.delay")
LONGEST_TOPIC: Final = 200
"""File systems allow 255 bytes in a name."""


class ManifestName(NamedTuple):
    """The parts of a manifest's name, from which a listing alone shows a partition's history.

    `parent` is the token of the manifest that this one replaces, and `parent_ms` is when that was committed.
    During a fresh upload and at its end, the parent is the manifest that was current when it began.
    """

    generation: int
    token: str
    parent: str
    parent_ms: int

    def __str__(self) -> str:
        return f"{self.generation}-{self.token}-{self.parent}-{self.parent_ms}.manifest"


def new_token(rng: Random) -> str:
    return rng.randbytes(8).hex()


def is_token(text: str) -> bool:
    return _TOKEN.fullmatch(text) is not None


def topic_folder_name(topic: str, topic_id: bytes) -> str:
    """Return the name of a topic's folder in the cluster's folder."""
    # A recreated topic may have the same first eight bytes in its id, so the name has all 16.
    return f"{topic[:LONGEST_TOPIC]}-{topic_id.hex()}"


def parse_topic_folder(name: str) -> tuple[str, bytes] | None:
    """Return the topic's name, which may be cut short, and its id, or None if this is another folder."""
    match = _TOPIC_FOLDER.fullmatch(name)
    return None if match is None else (match[1], bytes.fromhex(match[2]))


def delay_name(changed_ms: int, delay_ms: int) -> str:
    """Return the name of the empty object beside the backups that records a new delete delay."""
    return f"{changed_ms}-{delay_ms}.delay"


def parse_delay_name(name: str) -> tuple[int, int] | None:
    """Return the arguments of `delay_name`, or None for any other name."""
    match = _DELAY.fullmatch(name)
    return None if match is None else (int(match[1]), int(match[2]))


def partition_folder(cluster_folder: str, topic: str, topic_id: bytes, partition: int) -> str:
    """Return the folder of a partition's objects and manifests, without a slash at the end."""
    return f"{cluster_folder}/{topic_folder_name(topic, topic_id)}/{partition}"


def object_name(base_offset: int, generation: int, token: str) -> str:
    return f"{base_offset:020}-{generation}-{token}.log"


def marker_name(token: str) -> str:
    return f"{token}.marker"


def is_marker_name(name: str) -> bool:
    return _MARKER.fullmatch(name) is not None


def is_object_name(name: str) -> bool:
    return _OBJECT.fullmatch(name) is not None


def parse_manifest_name(name: str) -> ManifestName | None:
    """Return the parts of a manifest's name, or None if it is not one."""
    match = _MANIFEST.fullmatch(name)
    return None if match is None else ManifestName(int(match[1]), match[2], match[3], int(match[4]))


def generation_of(name: str) -> int | None:
    """Return the generation for which an object or manifest was written, or None for any other name."""
    match = _OBJECT.fullmatch(name) or _MANIFEST.fullmatch(name)
    return None if match is None else int(match[1])
