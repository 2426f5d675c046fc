"""The format of `identity.json`, which records the owner of a data directory. This module performs no I/O.

Format 2 has the fields format, coordinator_id, directory_id, cluster_id, cluster_epoch and checksum. The
checksum is the CRC-32C of the other fields as canonical JSON. It is verified before any field is trusted, so
later formats must keep it.
"""

from __future__ import annotations

import json
from dataclasses import dataclass

from crc32c import crc32c

from streamkeep_common.limits import ID_BYTES

FORMAT = 2
MAX_IDENTITY_BYTES = 4096


class BadIdentityError(Exception):
    """The identity file is invalid or damaged. The message gives the reason."""


class UnknownFormatError(Exception):
    """The identity file has a format that this version does not support."""


@dataclass(frozen=True, slots=True)
class Identity:
    """The coordinator and cluster that own a data directory.

    `cluster_id` is empty until the coordinator joins a cluster.
    """

    coordinator_id: int
    directory_id: bytes
    cluster_id: str = ""
    cluster_epoch: int = 0


def pack_identity(identity: Identity) -> bytes:
    """Serialize an identity as the contents of `identity.json`."""
    fields = {
        "format": FORMAT,
        "coordinator_id": identity.coordinator_id,
        "directory_id": identity.directory_id.hex(),
        "cluster_id": identity.cluster_id,
        "cluster_epoch": identity.cluster_epoch,
    }
    return json.dumps(fields | {"checksum": _checksum(fields)}, indent=2).encode() + b"\n"


def unpack_identity(data: bytes) -> Identity:
    """Parse the contents of `identity.json`. Raises BadIdentityError or UnknownFormatError."""
    try:
        fields = json.loads(data)
        checksum = fields.pop("checksum", None)
        is_first_format = checksum is None and fields.get("format") == 1
        if checksum != _checksum(fields) and not is_first_format:
            raise BadIdentityError("the identity file's checksum does not match its contents")
        if fields["format"] != FORMAT:
            raise UnknownFormatError(
                f"the identity file has format {fields['format']}; this version supports format {FORMAT}"
            )
        return _identity(fields)
    except (ValueError, TypeError, KeyError, AttributeError, RecursionError):
        raise BadIdentityError("the identity file cannot be parsed") from None


def _identity(fields: dict[str, object]) -> Identity:
    directory_id = bytes.fromhex(str(fields["directory_id"]))
    coordinator_id, epoch = fields["coordinator_id"], fields["cluster_epoch"]
    if len(directory_id) != ID_BYTES or not isinstance(coordinator_id, int) or not isinstance(epoch, int):
        raise BadIdentityError("the identity file cannot be parsed")
    return Identity(coordinator_id, directory_id, str(fields["cluster_id"]), epoch)


def _checksum(fields: dict[str, object]) -> str:
    return f"{crc32c(json.dumps(fields, sort_keys=True).encode()):08x}"
