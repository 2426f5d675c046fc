"""A list of the logs in a broker's log directory, from which lost metadata can be rebuilt.

It travels from the broker's machine to the coordinator's as JSON.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any, NamedTuple

from streamkeep_common.bucket_urls import checked_bucket_url
from streamkeep_common.limits import ID_BYTES, MAX_PARTITIONS_PER_TOPIC

_MAX_INT32 = 2**31 - 1
_MAX_EPOCH = 2**30
_NAME = re.compile(r"[a-zA-Z0-9._-]{1,190}~?")


class TierNote(NamedTuple):
    """What a tiered log's directory records about the bucket, for when the metadata has lost it.

    The first four fields are those of TierStoreRecord.
    """

    url: str
    folder: str
    marker: str
    delete_delay_ms: int
    is_on: bool
    manifest_folder: str | None
    """The cluster's folder that has the partition's manifest, as in TierRecord, or None without one."""
    cluster_epoch: int = 0
    metadata_index: int = 0
    """With `cluster_epoch`, when it was written."""


class InventoryLog(NamedTuple):
    """One log. `topic` ends with "~" if the directory's name holds only the start of the topic's name."""

    topic: str
    topic_id: bytes
    partition: int
    leader_epoch: int
    tier: TierNote | None = None
    may_be_tiered: bool = False
    """Whether its first records are gone, and its directory cannot say whether they are in a bucket."""
    was_mirror: bool = False
    """Whether a link or a restore has copied records into it."""
    origin_id: bytes = b""
    """The topic's id in the cluster where it was first created, if the directory records that."""


class Inventory(NamedTuple):
    """The owner and the logs of one log directory."""

    path: str
    cluster_id: str
    cluster_epoch: int
    broker_id: int
    directory_id: bytes
    logs: tuple[InventoryLog, ...]
    orphaned: int = 0
    """The number of orphaned logs, which are not among `logs`."""
    may_lack_notes: bool = False
    """Whether a tiered log may have no note, because an earlier release has kept or listed the directory."""


def to_json(inventory: Inventory) -> dict[str, Any]:
    logs = [
        each._asdict()
        | {"topic_id": each.topic_id.hex(), "origin_id": each.origin_id.hex()}
        | {"tier": each.tier and each.tier._asdict()}
        for each in inventory.logs
    ]
    return inventory._asdict() | {"directory_id": inventory.directory_id.hex(), "logs": logs}


def from_json(data: Mapping[str, Any]) -> Inventory:
    """Parse the result of `to_json`. Raises ValueError."""
    try:
        return Inventory(
            path=str(data["path"]),
            cluster_id=_name(data["cluster_id"]),
            cluster_epoch=_number(data["cluster_epoch"], 0, _MAX_EPOCH),
            broker_id=_number(data["broker_id"], 1, _MAX_INT32),
            directory_id=parse_id(data["directory_id"]),
            logs=tuple(map(_log, data["logs"])),
            orphaned=_number(data.get("orphaned", 0), 0, _MAX_INT32),
            may_lack_notes=data.get("may_lack_notes") is not False,
        )
    except KeyError as error:
        raise ValueError(f"the field {error} is missing") from None
    except TypeError as error:
        raise ValueError(f"a value has the wrong type: {error}") from None


def _log(data: Mapping[str, Any]) -> InventoryLog:
    return InventoryLog(
        topic=_name(data["topic"]),
        topic_id=parse_id(data["topic_id"]),
        partition=_number(data["partition"], 0, MAX_PARTITIONS_PER_TOPIC - 1),
        leader_epoch=_number(data["leader_epoch"], 0, _MAX_EPOCH),
        tier=None if data.get("tier") is None else tier_note(data["tier"]),
        may_be_tiered=data.get("may_be_tiered") is True,
        was_mirror=data.get("was_mirror") is True,
        origin_id=parse_id(data["origin_id"]) if data.get("origin_id") else b"",
    )


def tier_note(data: Mapping[str, Any]) -> TierNote:
    """Parse a note's fields. Raises ValueError, KeyError or TypeError."""
    return TierNote(
        url=checked_bucket_url(data["url"]),
        folder=_optional_name(data["folder"]),
        marker=_optional_name(data["marker"]),
        delete_delay_ms=_number(data["delete_delay_ms"], 1, 2**53),
        is_on=data["is_on"] is True,
        manifest_folder=None if data["manifest_folder"] is None else _optional_name(data["manifest_folder"]),
        cluster_epoch=_number(data["cluster_epoch"], 0, _MAX_EPOCH),
        metadata_index=_number(data["metadata_index"], 0, 2**63),
    )


def _optional_name(value: str) -> str:
    if value != "" and (_name(value).startswith(".") or value.endswith("~")):
        raise ValueError(f"{value!r} cannot be a name in a bucket")
    return value


def _name(value: str) -> str:
    if not _NAME.fullmatch(value):
        raise ValueError(f"{value[:300]!r} is not a valid name")
    return value


def _number(value: object, least: int, most: int) -> int:
    if type(value) is not int or not least <= value <= most:
        raise ValueError(f"{str(value)[:100]!r} is not a number from {least} to {most}")
    return value


def parse_id(value: str) -> bytes:
    """Parse an id in hexadecimal. Raises ValueError."""
    if len(value) != 2 * ID_BYTES or len(found := bytes.fromhex(value)) != ID_BYTES:
        raise ValueError(f"{value[:100]!r} is not an id of {ID_BYTES} bytes in hexadecimal")
    return found
