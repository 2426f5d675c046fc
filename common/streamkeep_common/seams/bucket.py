"""The interface to a bucket: named objects in an object store or a shared folder.

A name is a relative path such as `a/b/c.log`. A request is tried once, and the caller decides when to repeat
it. A `put` or `delete` that fails or is cancelled has an unknown outcome: it may have been applied, and may
still be applied later, even after its process has died. So give no name two different contents.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final, Protocol

from streamkeep_common.limits import GIB

MAX_OBJECT_BYTES: Final = GIB
"""The size above which an object is neither written nor read whole."""

UNFINISHED_SUFFIX: Final = ".tmp"
"""The end of a file name that a folder uses while it writes. No object's name ends with it."""

_PART: Final = re.compile(r"(?!\.\.?\Z)[A-Za-z0-9._:=+-]{1,251}")


class BucketError(Exception):
    """A request failed. The message names the object and the cause, and never contains a credential."""


class BucketUnavailableError(BucketError):
    """The bucket did not answer, reported a failure or does not exist. This says nothing about any object."""


class BucketDeniedError(BucketError):
    """The bucket refused the credentials or the request. An operator must act before a retry can succeed."""


class ObjectArchivedError(BucketDeniedError):
    """The object is in an archive storage class, and cannot be read until an operator has restored it."""


class ObjectMissingError(BucketError):
    """The bucket answered that it has no object of this name."""


class ObjectDamagedError(BucketError):
    """The object exists, but ends before the requested range does, or is too large to be one of ours."""


@dataclass(frozen=True, slots=True, order=True)
class StoredObject:
    """An entry of a listing. `modified_ms` is by the bucket's clock, which may count only whole seconds."""

    name: str
    size: int
    modified_ms: int


class Bucket(Protocol):
    """Every request may raise BucketUnavailableError or BucketDeniedError, and ValueError for a bad name."""

    @property
    def url(self) -> str:
        """The bucket's URL, without a trailing slash. It contains no credential."""
        ...

    async def put(self, name: str, data: bytes) -> None:
        """Store an object durably, replacing any of that name. Readers see all of it or none."""
        ...

    async def get(self, name: str) -> bytes:
        """Return a whole object. Raises ObjectMissingError or ObjectDamagedError."""
        ...

    async def get_range(self, name: str, start: int, end: int) -> bytes:
        """Return exactly the bytes from `start` up to `end`, which must be greater.

        Raises ObjectMissingError, or ObjectDamagedError if the object is shorter.
        """
        ...

    async def list_objects(self, folder: str = "") -> list[StoredObject]:
        """Return the objects at any depth below `folder`, such as `a/b`, by full name and sorted.

        A listing may lag behind recent requests, so only `get` proves that an object is missing.
        """
        ...

    async def list_folders(self, folder: str = "") -> list[str]:
        """Return the sorted last parts of the names of the folders directly in `folder` that hold objects."""
        ...

    async def delete(self, name: str) -> None:
        """Delete an object, if it exists."""
        ...

    async def close(self) -> None:
        """Release threads and connections. The caller must first end or cancel its requests."""
        ...


BucketOpener = Callable[[str], Bucket]
"""Opens the bucket at a URL without sending a request. Raises ValueError if it is configured wrongly."""


def is_object_name(name: str) -> bool:
    """Return whether every kind of bucket can store an object under this name."""
    return _is_path(name) and not name.endswith(UNFINISHED_SUFFIX)


def check_name(name: str) -> None:
    """Raise ValueError for a name that some bucket would change, or that leads out of the bucket."""
    if not is_object_name(name):
        raise ValueError(f"{name[:300]!r} cannot be the name of an object")


def check_put(name: str, data: bytes) -> None:
    """Raise ValueError for an object that could not be read back."""
    check_name(name)
    if len(data) > MAX_OBJECT_BYTES:
        raise ValueError(f"{name} has {len(data)} bytes, but an object has at most {MAX_OBJECT_BYTES}")


def check_range(name: str, start: int, end: int) -> None:
    """Raise ValueError for a range that no object has."""
    check_name(name)
    if not 0 <= start < end <= MAX_OBJECT_BYTES:
        raise ValueError(f"cannot read bytes {start} to {end} of {name}")


def folder_prefix(folder: str) -> str:
    """Return what the names below a folder start with. Raises ValueError."""
    if folder and not _is_path(folder.removesuffix("/")):
        raise ValueError(f"{folder[:300]!r} cannot be the name of a folder")
    return folder and folder.removesuffix("/") + "/"


def missing_object(url: str, name: str) -> ObjectMissingError:
    return ObjectMissingError(f"object {url}/{name} is missing")


def archived_object(url: str, name: str) -> ObjectArchivedError:
    return ObjectArchivedError(
        f"object {url}/{name} is archived and cannot be read; restore it to an online storage class, and "
        "remove the lifecycle rule that archives it"
    )


def short_object(url: str, name: str, end: int) -> ObjectDamagedError:
    return ObjectDamagedError(f"object {url}/{name} is damaged: it has fewer than {end} bytes")


def check_size(url: str, name: str, size: int) -> None:
    """Raise ObjectDamagedError for an object that is too large to read into memory."""
    if size > MAX_OBJECT_BYTES:
        raise ObjectDamagedError(f"object {url}/{name} is damaged: it has {size} bytes")


def _is_path(name: str) -> bool:
    return len(name) <= 900 and all(_PART.fullmatch(part) for part in name.split("/"))
